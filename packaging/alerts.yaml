# Alert rules for Prometheus. Add this file to `rule_files`, and scrape every node in a job named `pilgrimage`.
# The durations allow five minutes for a node's restart. src/docs/troubleshooting.md has the remedies.
groups:
  - name: pilgrimage-cluster
    rules:
      - alert: NoNodeResponds
        expr: absent(up{job="pilgrimage"} == 1)
        for: 1m
        annotations: { summary: "Prometheus can scrape no node." }
      - alert: NodeDown
        expr: up{job="pilgrimage"} == 0
        for: 5m
        annotations: { summary: "Prometheus cannot scrape {{ $labels.instance }}." }
      # Service discovery may drop a dead node, which then has no `up`.
      - alert: NodeOffline
        expr: max by (job) (pilgrimage_away_nodes) > 0
        for: 5m
        annotations: { summary: "The cluster has an offline node. Start or replace it." }
      - alert: NoController
        expr: sum by (job) (pilgrimage_controller) != 1
        for: 1m
        annotations: { summary: "The cluster does not have exactly one controller." }
      - alert: PartitionsUnavailable
        expr: max by (job) (pilgrimage_offline_partitions + pilgrimage_under_min_insync_partitions) > 0
        for: 1m
        annotations: { summary: "Partitions have no leader, or too few in-sync replicas for writes." }
      - alert: PartitionsUnderReplicated
        expr: max by (job) (pilgrimage_under_replicated_partitions) > 0
        for: 15m
        annotations: { summary: "Partitions have replicas that are not in sync." }
      - alert: UncleanElection
        expr: increase(pilgrimage_unclean_elections_total[1h]) > 0
        annotations: { summary: "An election has given up records." }
      - alert: InvariantViolated
        expr: pilgrimage_invariant_violations_total > 0 or pilgrimage_coordinators_astray_total > 0
        annotations: { summary: "{{ $labels.instance }} has met a bug in Pilgrimage. Report it with the node's log." }

  - name: pilgrimage-nodes
    rules:
      - alert: NodeSlow
        expr: pilgrimage_node_slow > 0
        for: 5m
        annotations: { summary: "{{ $labels.instance }} is slow, with the cause {{ $labels.cause }}." }
      - alert: RequestsRefused
        expr: sum by (job, instance) (rate(pilgrimage_requests_total{status=~"429|503|507"}[5m])) > 0
        for: 15m
        annotations: { summary: "{{ $labels.instance }} keeps responding with 429, 503 or 507." }
      - alert: KafkaRequestsFail
        expr: sum by (job, instance) (rate(pilgrimage_kafka_errors_total{error=~"NOT_ENOUGH_REPLICAS|KAFKA_STORAGE_ERROR|REQUEST_TIMED_OUT"}[5m])) > 0
        for: 15m
        annotations: { summary: "{{ $labels.instance }} keeps failing Kafka requests." }
      - alert: MemoryNearLimit
        expr: pilgrimage_memory_pressure == 1
        for: 1m
        annotations: { summary: "{{ $labels.instance }} refuses new work. Raise its memory_limit." }
      - alert: ObjectsNearLimit
        expr: pilgrimage_budget_used{part="objects"} / pilgrimage_budget_size{part="objects"} > 0.8
        annotations: { summary: "{{ $labels.instance }} will soon refuse new topics and queues. Raise its memory_limit." }
      - alert: DiskNearlyFull
        expr: pilgrimage_disk_free_bytes / pilgrimage_disk_bytes < 0.1
        annotations: { summary: "Less than a tenth of the disk of {{ $labels.instance }} is free." }
      - alert: RecordsCorrupt
        expr: >-
          increase(pilgrimage_damaged_ranges_total[1h]) > 0
          or increase(pilgrimage_corrupt_reads_total[1h]) > 0
          or increase(pilgrimage_object_store_corrupt_objects_total[1h]) > 0
        annotations: { summary: "{{ $labels.instance }} has found corrupt records on its disk or in the object store." }
      - alert: ClockWrong
        expr: abs(pilgrimage_clock_offset_seconds) > 5
        for: 5m
        annotations: { summary: "The clock of {{ $labels.instance }} differs from cluster time." }
      - alert: RetentionHeld
        expr: max by (job) (pilgrimage_time_retention_paused) == 1
        for: 1m
        annotations: { summary: "Records may be about to expire. `pilgrimage cluster status` names their topics." }
      - alert: CertificateExpires
        expr: pilgrimage_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        annotations: { summary: "A certificate in {{ $labels.setting }} of {{ $labels.instance }} expires within 14 days." }
      # The threshold is three times the default upload_interval.
      - alert: RestorePointTooOld
        expr: min by (job) (pilgrimage_restore_point_age_seconds) > 180
        annotations: { summary: "Uploads to the object store fail or lag. See the loss window in src/docs/object_storage.md." }

  # src/docs/health.md has the remedies for these.
  - name: pilgrimage-consumers
    rules:
      - alert: ConsumerUnhealthy
        expr: pilgrimage_consumer_health_seconds{state!~"healthy|paused|unknown"} > 300
        annotations: { summary: "The {{ $labels.kind }} {{ $labels.name }} has the state {{ $labels.state }}." }
      # Raise the threshold above your longest Kafka transaction.
      - alert: BlockedByTransaction
        expr: pilgrimage_consumer_blocked_seconds > 120
        annotations: { summary: "An open Kafka transaction blocks the {{ $labels.kind }} {{ $labels.name }}." }
      - alert: SubscriptionPaused
        expr: pilgrimage_subscription_state{state="paused"} == 1
        for: 1h
        annotations: { summary: "The subscription {{ $labels.subscription }} sends nothing until you resume it." }
      - alert: ScheduleSkipped
        expr: increase(pilgrimage_schedule_skipped_total[1h]) > 0
        annotations: { summary: "A schedule has missed a due time, and written no record for it." }
