# Alert rules for Prometheus 2.26 or later. Add this file to `rule_files`, and scrape every node in a job named `pilgrimage`.
# The durations allow five minutes for a node's restart. Each `runbook_url` is a path in Pilgrimage's repository.
#
# `increase` misses what a counter had counted before its first scrape, so each has a second clause for a new series.
groups:
  - name: pilgrimage-cluster
    rules:
      - alert: NoNodeResponds
        expr: absent(up{job="pilgrimage"} == 1)
        for: 1m
        # `absent` keeps no label of a comparison.
        labels: { severity: critical, job: pilgrimage }
        annotations:
          summary: "Prometheus can scrape no node."
          runbook_url: src/docs/troubleshooting.md#a-node-is-down
      - alert: NodeDown
        expr: up{job="pilgrimage"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
          runbook_url: src/docs/troubleshooting.md#a-node-is-down
      # Service discovery may drop a dead node, which then has no `up`.
      - alert: NodeOffline
        expr: max by (job) (pilgrimage_away_nodes{job="pilgrimage"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The cluster has an offline node. Start or replace it."
          runbook_url: src/docs/troubleshooting.md#a-node-is-down
      - alert: NoController
        expr: sum by (job) (pilgrimage_controller{job="pilgrimage"}) != 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The cluster does not have exactly one controller."
          runbook_url: src/docs/troubleshooting.md#the-quorum-is-lost
      - alert: PartitionsUnavailable
        expr: max by (job) (pilgrimage_offline_partitions{job="pilgrimage"} + pilgrimage_under_min_insync_partitions{job="pilgrimage"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Partitions have no leader, or too few in-sync replicas for writes."
          runbook_url: src/docs/troubleshooting.md#replicas-are-not-in-sync
      - alert: PartitionsUnderReplicated
        expr: max by (job) (pilgrimage_under_replicated_partitions{job="pilgrimage"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Partitions have replicas that are not in sync."
          runbook_url: src/docs/troubleshooting.md#replicas-are-not-in-sync
      - alert: UncleanElection
        expr: >-
          increase(pilgrimage_unclean_elections_total{job="pilgrimage"}[1h]) > 0
          or (pilgrimage_unclean_elections_total{job="pilgrimage"} > 0
            unless last_over_time(pilgrimage_unclean_elections_total{job="pilgrimage"}[1h] offset 1h))
        labels: { severity: critical }
        annotations:
          summary: "An election has given up records."
          runbook_url: src/docs/troubleshooting.md#a-partition-has-no-leader
      - alert: InvariantViolated
        expr: pilgrimage_invariant_violations_total{job="pilgrimage"} > 0 or pilgrimage_coordinators_astray_total{job="pilgrimage"} > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has met a bug in Pilgrimage. Report it with the node's log."
          runbook_url: src/docs/troubleshooting.md#a-node-meets-a-bug

  - name: pilgrimage-nodes
    rules:
      - alert: NodeSlow
        expr: pilgrimage_node_slow{job="pilgrimage"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is slow, with the cause {{ $labels.cause }}."
          runbook_url: src/docs/troubleshooting.md#a-node-is-slow
      - alert: RequestsRefused
        expr: sum by (job, instance) (rate(pilgrimage_requests_total{job="pilgrimage",status=~"429|503|507"}[5m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps responding with 429, 503 or 507."
          runbook_url: src/docs/troubleshooting.md#requests-are-refused
      - alert: KafkaRequestsFail
        expr: sum by (job, instance) (rate(pilgrimage_kafka_errors_total{job="pilgrimage",error=~"NOT_ENOUGH_REPLICAS|KAFKA_STORAGE_ERROR|REQUEST_TIMED_OUT"}[5m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps failing Kafka requests."
          runbook_url: src/docs/troubleshooting.md#requests-are-refused
      - alert: MemoryNearLimit
        expr: pilgrimage_memory_pressure{job="pilgrimage"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses new work. Raise its memory_limit."
          runbook_url: src/docs/troubleshooting.md#a-node-is-at-its-limits
      - alert: ObjectsNearLimit
        expr: pilgrimage_budget_used{job="pilgrimage",part="objects"} / pilgrimage_budget_size{job="pilgrimage",part="objects"} > 0.8
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} will soon refuse new topics and queues. Raise its memory_limit."
          runbook_url: src/docs/troubleshooting.md#a-node-is-at-its-limits
      - alert: DiskNearlyFull
        expr: pilgrimage_disk_free_bytes{job="pilgrimage"} / pilgrimage_disk_bytes{job="pilgrimage"} < 0.1
        labels: { severity: critical }
        annotations:
          summary: "Less than a tenth of the disk of {{ $labels.instance }} is free."
          runbook_url: src/docs/troubleshooting.md#the-disk-is-full
      - alert: DiskFillsUp
        expr: >-
          pilgrimage_disk_free_bytes{job="pilgrimage"} / pilgrimage_disk_bytes{job="pilgrimage"} < 0.4
          and predict_linear(pilgrimage_disk_free_bytes{job="pilgrimage"}[6h], 86400) < 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "At its recent rate, the disk of {{ $labels.instance }} will be full within a day."
          runbook_url: src/docs/troubleshooting.md#the-disk-is-full
      - alert: UnfinishedWorkFillsDisk
        expr: pilgrimage_held_bytes{job="pilgrimage"} / pilgrimage_held_limit_bytes{job="pilgrimage"} > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Unfinished work on {{ $labels.instance }} has used {{ $value | humanizePercentage }} of the disk space that it may take. At 100%, its topics refuse writes. `pilgrimage cluster status` names the consumers."
          runbook_url: src/docs/queues.md#unfinished-work-is-kept
      - alert: RecordsCorrupt
        expr: >-
          increase(pilgrimage_damaged_ranges_total{job="pilgrimage"}[1h]) > 0
          or (pilgrimage_damaged_ranges_total{job="pilgrimage"} > 0
            unless last_over_time(pilgrimage_damaged_ranges_total{job="pilgrimage"}[1h] offset 1h))
          or increase(pilgrimage_corrupt_reads_total{job="pilgrimage"}[1h]) > 0
          or (pilgrimage_corrupt_reads_total{job="pilgrimage"} > 0
            unless last_over_time(pilgrimage_corrupt_reads_total{job="pilgrimage"}[1h] offset 1h))
          or increase(pilgrimage_object_store_corrupt_objects_total{job="pilgrimage"}[1h]) > 0
          or (pilgrimage_object_store_corrupt_objects_total{job="pilgrimage"} > 0
            unless last_over_time(pilgrimage_object_store_corrupt_objects_total{job="pilgrimage"}[1h] offset 1h))
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has found corrupt records on its disk or in the object store."
          runbook_url: src/docs/troubleshooting.md#records-are-corrupt
      - alert: ClockWrong
        expr: abs(pilgrimage_clock_offset_seconds{job="pilgrimage"}) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from cluster time."
          runbook_url: src/docs/troubleshooting.md#a-clock-is-wrong
      - alert: RetentionHeld
        expr: max by (job) (pilgrimage_time_retention_paused{job="pilgrimage"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Records may be about to expire. `pilgrimage cluster status` names their topics."
          runbook_url: src/docs/troubleshooting.md#the-hold
      - alert: CertificateExpires
        expr: pilgrimage_tls_certificate_expiry_timestamp_seconds{job="pilgrimage"} - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "A certificate in {{ $labels.setting }} of {{ $labels.instance }} expires within 14 days."
          runbook_url: src/docs/tls.md#files
      # The threshold is three times the default upload_interval.
      - alert: RestorePointTooOld
        expr: min by (job) (pilgrimage_restore_point_age_seconds{job="pilgrimage"}) > 180
        labels: { severity: warning }
        annotations:
          summary: "Uploads to the object store fail or lag."
          runbook_url: src/docs/troubleshooting.md#the-restore-point-is-old

  # The thresholds are the seconds that a due job may wait. These rules drop `instance`, and remember a cause for a minute,
  # so that neither a new coordinator nor a moment below a limit restarts their durations. An unknown age counts as too old.
  - name: pilgrimage-queues
    rules:
      - alert: QueueHasNoWorker
        expr: >-
          max by (job, queue, cause) (max_over_time(pilgrimage_queue_held_back{job="pilgrimage",cause="no_worker"}[1m]))
          unless on (job, queue) pilgrimage_queue_oldest_due_seconds{job="pilgrimage"} < 60
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Jobs wait in the queue {{ $labels.queue }}, and no worker asks for them."
          runbook_url: src/docs/troubleshooting.md#the-queue-has-no-worker
      - alert: QueueHasTooFewWorkers
        expr: >-
          max by (job, queue, cause) (max_over_time(pilgrimage_queue_held_back{job="pilgrimage",cause="too_few_workers"}[1m]))
          unless on (job, queue) pilgrimage_queue_oldest_due_seconds{job="pilgrimage"} < 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Jobs wait in the queue {{ $labels.queue }}, because all its workers are busy."
          runbook_url: src/docs/troubleshooting.md#the-queue-has-too-few-workers
      - alert: QueueWorkersRefused
        expr: >-
          max by (job, queue, cause) (max_over_time(pilgrimage_queue_held_back{job="pilgrimage",cause="workers_refused"}[1m]))
          unless on (job, queue) pilgrimage_queue_oldest_due_seconds{job="pilgrimage"} < 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Jobs wait in the queue {{ $labels.queue }}, while a node refuses requests of its workers."
          runbook_url: src/docs/troubleshooting.md#the-queues-workers-are-refused
      - alert: QueueAtLimit
        expr: >-
          max by (job, queue, cause) (max_over_time(pilgrimage_queue_held_back{job="pilgrimage",cause=~"concurrency|rate|max_in_flight"}[1m]))
          unless on (job, queue) pilgrimage_queue_oldest_due_seconds{job="pilgrimage"} < 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Jobs wait for the {{ $labels.cause }} of the queue {{ $labels.queue }}. More workers would not help."
          runbook_url: src/docs/troubleshooting.md#the-queue-is-at-its-limit
      - alert: QueueKeysHeldBack
        expr: >-
          max by (job, queue, cause) (max_over_time(pilgrimage_queue_held_back{job="pilgrimage",cause=~"key_.+"}[1m]))
          unless on (job, queue) pilgrimage_queue_oldest_due_seconds{job="pilgrimage"} < 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Jobs of the queue {{ $labels.queue }} wait for their keys, with the cause {{ $labels.cause }}. More workers would not help."
          runbook_url: src/docs/troubleshooting.md#jobs-wait-for-their-keys
      - alert: QueuePaused
        expr: >-
          max by (job, queue, cause) (max_over_time(pilgrimage_queue_held_back{job="pilgrimage",cause="paused"}[1m]))
          unless on (job, queue) pilgrimage_queue_oldest_due_seconds{job="pilgrimage"} < 60
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Jobs wait in the queue {{ $labels.queue }} until you resume it."
          runbook_url: src/docs/troubleshooting.md#the-queue-is-paused
      - alert: QueueFull
        expr: >-
          max by (job, queue) (label_replace(
            pilgrimage_consumer_health_seconds{job="pilgrimage",kind="queue",state="full"},
            "queue", "$1", "name", "(.*)"))
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The queue {{ $labels.queue }} is full, and delivers no newer jobs."
          runbook_url: src/docs/queues.md#when-a-queue-is-full
      - alert: QueueStuck
        expr: >-
          max by (job, queue) (label_replace(
            pilgrimage_consumer_health_seconds{job="pilgrimage",kind="queue",state="stuck"}
            unless on (job, kind, name) pilgrimage_consumer_blocked_seconds{job="pilgrimage"},
            "queue", "$1", "name", "(.*)"))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Workers take jobs from the queue {{ $labels.queue }}, but do not finish them."
          runbook_url: src/docs/troubleshooting.md#jobs-start-but-do-not-finish
      - alert: QueueHasDeadLetters
        expr: max by (job, queue) (max_over_time(pilgrimage_queue_pending_dead_letters{job="pilgrimage"}[1m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The queue {{ $labels.queue }} has dead letters to redrive or discard."
          runbook_url: src/docs/queues.md#dead-letters

  - name: pilgrimage-consumers
    rules:
      # The other states of a queue have their own alerts above.
      - alert: ConsumerUnhealthy
        expr: >-
          max by (job, kind, name, state) (
            pilgrimage_consumer_health_seconds{job="pilgrimage",kind!="queue",state!~"healthy|paused|unknown"}
            or pilgrimage_consumer_health_seconds{job="pilgrimage",kind="queue",state="records_lost"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.name }} has the state {{ $labels.state }}."
          runbook_url: src/docs/health.md#the-health-of-consumers
      # Raise the threshold above your longest Kafka transaction.
      - alert: BlockedByTransaction
        expr: pilgrimage_consumer_blocked_seconds{job="pilgrimage"} > 120
        labels: { severity: warning }
        annotations:
          summary: "An open Kafka transaction blocks the {{ $labels.kind }} {{ $labels.name }}."
          runbook_url: src/docs/health.md#behind-an-open-transaction
      - alert: SubscriptionPaused
        expr: max by (job, subscription) (pilgrimage_subscription_state{job="pilgrimage",state="paused"}) == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The subscription {{ $labels.subscription }} sends nothing until you resume it."
          runbook_url: src/docs/troubleshooting.md#a-customers-endpoint-fails
      - alert: MirrorNotCopying
        expr: max by (job, topic) (pilgrimage_mirror_state{job="pilgrimage",state!~"copying|unknown"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Records of Kafka do not arrive in the mirror {{ $labels.topic }}. `pilgrimage mirror status` says why."
          runbook_url: src/docs/from_kafka.md#watching-the-copy
      - alert: ScheduleSkipped
        expr: >-
          increase(pilgrimage_schedule_skipped_total{job="pilgrimage"}[1h]) > 0
          or (pilgrimage_schedule_skipped_total{job="pilgrimage"} > 0
            unless last_over_time(pilgrimage_schedule_skipped_total{job="pilgrimage"}[1h] offset 1h))
        labels: { severity: warning }
        annotations:
          summary: "A schedule has missed a due time, and written no record for it."
          runbook_url: src/docs/schedules.md#missed-times
