# Unit tests of packaging/alerts.yaml, for `promtool test rules`. Each series has one sample a minute.
# They cover the real durations, and the alert for a bug. tests/monitoring causes the other troubles on real nodes.
rule_files: [../packaging/alerts.yaml]
evaluation_interval: 1m

tests:
  - name: the restart of a node raises nothing
    interval: 1m
    input_series:
      - { series: 'up{job="pilgrimage",instance="a"}', values: 1x10 }
      - { series: 'up{job="pilgrimage",instance="b"}', values: 1 1 0 0 0 0 1x4 }
      - { series: 'pilgrimage_controller{job="pilgrimage"}', values: 1x10 }
      - { series: 'pilgrimage_away_nodes{job="pilgrimage"}', values: 0 0 1 1 1 1 0x4 }
      - { series: 'pilgrimage_under_replicated_partitions{job="pilgrimage"}', values: 0 0 9 9 9 9 0x4 }
      - { series: 'pilgrimage_offline_partitions{job="pilgrimage"}', values: 0x10 }
      - { series: 'pilgrimage_under_min_insync_partitions{job="pilgrimage"}', values: 0x10 }
      - { series: 'pilgrimage_consumer_health_seconds{job="pilgrimage",state="paused"}', values: 900x10 }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []

  - name: one dead node is noticed
    interval: 1m
    input_series:
      - { series: 'up{job="pilgrimage",instance="a"}', values: 1x20 }
      - { series: 'up{job="pilgrimage",instance="b"}', values: 0x20 }
      - { series: 'pilgrimage_controller{job="pilgrimage"}', values: 1x20 }
      - { series: 'pilgrimage_away_nodes{job="pilgrimage"}', values: 1x20 }
      - { series: 'pilgrimage_under_replicated_partitions{job="pilgrimage"}', values: 9x20 }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NodeDown"}', value: 1 }
          - { labels: '{alertname="NodeOffline"}', value: 1 }
          - { labels: '{alertname="PartitionsUnderReplicated"}', value: 1 }

  - name: a lost quorum is noticed
    interval: 1m
    input_series:
      - { series: 'up{job="pilgrimage",instance="a"}', values: 1x5 }
      - { series: 'pilgrimage_controller{job="pilgrimage"}', values: 0x5 }
      - { series: 'pilgrimage_offline_partitions{job="pilgrimage"}', values: 3x5 }
      - { series: 'pilgrimage_under_min_insync_partitions{job="pilgrimage"}', values: 0x5 }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="NoController"}', value: 1 }
          - { labels: '{alertname="PartitionsUnavailable"}', value: 1 }

  - name: a dead cluster is noticed although it exports no metric
    interval: 1m
    input_series:
      - { series: 'up{job="pilgrimage",instance="a"}', values: 0x5 }
      - { series: 'up{job="pilgrimage",instance="b"}', values: 0x5 }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="NoNodeResponds"}', value: 1 }

  - name: each kind of bug is noticed
    interval: 1m
    input_series:
      - { series: 'up{job="pilgrimage",instance="a"}', values: 1x70 }
      - { series: 'pilgrimage_invariant_violations_total{job="pilgrimage",instance="a"}', values: 1x5 }
      - { series: 'pilgrimage_coordinators_astray_total{job="pilgrimage",instance="b"}', values: 1x5 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - { labels: '{alertname="InvariantViolated"}', value: 2 }

  - name: an event raises its alert for an hour, even if it came before the first scrape
    interval: 1m
    input_series:
      - { series: 'up{job="pilgrimage",instance="a"}', values: 1x70 }
      - { series: 'pilgrimage_unclean_elections_total{job="pilgrimage",instance="a"}', values: 1x70 }
      - { series: 'pilgrimage_schedule_skipped_total{job="pilgrimage",instance="b"}', values: 1x70 }
      - { series: 'pilgrimage_damaged_ranges_total{job="pilgrimage",instance="c"}', values: 1x70 }
      - { series: 'pilgrimage_corrupt_reads_total{job="pilgrimage",instance="d"}', values: 1x70 }
      - { series: 'pilgrimage_object_store_corrupt_objects_total{job="pilgrimage",instance="e"}', values: 1x70 }
      - { series: 'pilgrimage_unclean_elections_total{job="pilgrimage",instance="f"}', values: 0x65 1x5 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 55m
        exp_samples:
          - { labels: '{alertname="UncleanElection"}', value: 1 }
          - { labels: '{alertname="ScheduleSkipped"}', value: 1 }
          - { labels: '{alertname="RecordsCorrupt"}', value: 3 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - { labels: '{alertname="UncleanElection"}', value: 1 }

  - name: a queue's alert outlasts a new coordinator, and a short wait raises none
    interval: 1m
    input_series:
      - { series: 'up{job="pilgrimage",instance="a"}', values: 1x70 }
      - { series: 'pilgrimage_queue_held_back{job="pilgrimage",queue="old",cause="no_worker",instance="a"}', values: 1 1 1 stale }
      - { series: 'pilgrimage_queue_oldest_due_seconds{job="pilgrimage",queue="old",instance="a"}', values: 100+60x2 stale }
      - { series: 'pilgrimage_queue_held_back{job="pilgrimage",queue="old",cause="no_worker",instance="b"}', values: _ _ _ 1x5 }
      - { series: 'pilgrimage_queue_oldest_due_seconds{job="pilgrimage",queue="old",instance="b"}', values: _ _ _ 280+60x5 }
      - { series: 'pilgrimage_queue_held_back{job="pilgrimage",queue="brisk",cause="rate"}', values: 1x8 }
      - { series: 'pilgrimage_queue_oldest_due_seconds{job="pilgrimage",queue="brisk"}', values: 30x8 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="QueueHasNoWorker"}', value: 1 }

  - name: a scrape without the series of queues does not restart the alert for dead letters
    interval: 30s
    input_series:
      - { series: 'up{job="pilgrimage",instance="a"}', values: 1x20 }
      - { series: 'pilgrimage_queue_pending_dead_letters{job="pilgrimage",queue="mails"}', values: 1x5 stale 1x10 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="QueueHasDeadLetters"}', value: 1 }

  - name: unfinished work raises its alert long before writes are refused, and a short backlog raises none
    interval: 1m
    input_series:
      - { series: 'up{job="pilgrimage",instance="a"}', values: 1x10 }
      - { series: 'pilgrimage_held_bytes{job="pilgrimage",instance="a"}', values: 300x10 }
      - { series: 'pilgrimage_held_bytes{job="pilgrimage",instance="b"}', values: 0 0 0 900 900 900 900 0x3 }
      - { series: 'pilgrimage_held_limit_bytes{job="pilgrimage",instance="a"}', values: 1000x10 }
      - { series: 'pilgrimage_held_limit_bytes{job="pilgrimage",instance="b"}', values: 1000x10 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="UnfinishedWorkFillsDisk",instance="a"}', value: 1 }

  - name: a disk that fills within a day is noticed hours before it is nearly full
    interval: 1m
    input_series:
      - { series: 'up{job="pilgrimage",instance="fills"}', values: 1x300 }
      - { series: 'pilgrimage_controller{job="pilgrimage"}', values: 1x300 }
      - { series: 'pilgrimage_disk_free_bytes{job="pilgrimage",instance="fills"}', values: 600-1x300 }
      - { series: 'pilgrimage_disk_free_bytes{job="pilgrimage",instance="steady"}', values: 300x300 }
      - { series: 'pilgrimage_disk_bytes{job="pilgrimage",instance="fills"}', values: 1000x300 }
      - { series: 'pilgrimage_disk_bytes{job="pilgrimage",instance="steady"}', values: 1000x300 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 4h
        exp_samples:
          - { labels: '{alertname="DiskFillsUp",instance="fills"}', value: 1 }
