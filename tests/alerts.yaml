# Unit tests of packaging/alerts.yaml, for `promtool test rules`. Each series has one sample a minute.
rule_files: [../packaging/alerts.yaml]
evaluation_interval: 1m

tests:
  - name: the restart of a node raises nothing
    interval: 1m
    input_series:
      - { series: 'up{job="pilgrimage",instance="a"}', values: 1x10 }
      - { series: 'up{job="pilgrimage",instance="b"}', values: 1 1 0 0 0 0 1x4 }
      - { series: 'pilgrimage_controller', values: 1x10 }
      - { series: 'pilgrimage_away_nodes', values: 0 0 1 1 1 1 0x4 }
      - { series: 'pilgrimage_under_replicated_partitions', values: 0 0 9 9 9 9 0x4 }
      - { series: 'pilgrimage_offline_partitions', values: 0x10 }
      - { series: 'pilgrimage_under_min_insync_partitions', values: 0x10 }
      - { series: 'pilgrimage_consumer_health_seconds{state="paused"}', values: 900x10 }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []

  - name: one dead node is noticed
    interval: 1m
    input_series:
      - { series: 'up{job="pilgrimage",instance="a"}', values: 1x20 }
      - { series: 'up{job="pilgrimage",instance="b"}', values: 0x20 }
      - { series: 'pilgrimage_controller', values: 1x20 }
      - { series: 'pilgrimage_away_nodes', values: 1x20 }
      - { series: 'pilgrimage_under_replicated_partitions', values: 9x20 }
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
      - { series: 'pilgrimage_controller', values: 0x5 }
      - { series: 'pilgrimage_offline_partitions', values: 3x5 }
      - { series: 'pilgrimage_under_min_insync_partitions', values: 0x5 }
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

  - name: each trouble of a node is noticed
    interval: 1m
    input_series:
      - { series: 'up{job="pilgrimage",instance="a"}', values: 1x20 }
      - { series: 'pilgrimage_unclean_elections_total', values: 0 1x19 }
      - { series: 'pilgrimage_coordinators_astray_total', values: 1x20 }
      - { series: 'pilgrimage_node_slow{cause="disk"}', values: 1x20 }
      - { series: 'pilgrimage_requests_total{status="507"}', values: 0+5x20 }
      - { series: 'pilgrimage_kafka_errors_total{error="NOT_ENOUGH_REPLICAS"}', values: 0+5x20 }
      - { series: 'pilgrimage_memory_pressure', values: 1x20 }
      - { series: 'pilgrimage_budget_used{part="objects"}', values: 90x20 }
      - { series: 'pilgrimage_budget_size{part="objects"}', values: 100x20 }
      - { series: 'pilgrimage_disk_free_bytes', values: 5x20 }
      - { series: 'pilgrimage_disk_bytes', values: 100x20 }
      - { series: 'pilgrimage_damaged_ranges_total', values: 0 1x19 }
      - { series: 'pilgrimage_clock_offset_seconds', values: -9x20 }
      - { series: 'pilgrimage_time_retention_paused', values: 1x20 }
      - { series: 'pilgrimage_tls_certificate_expiry_timestamp_seconds', values: 86400x20 }
      - { series: 'pilgrimage_restore_point_age_seconds', values: 0+60x20 }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="UncleanElection"}', value: 1 }
          - { labels: '{alertname="InvariantViolated"}', value: 1 }
          - { labels: '{alertname="NodeSlow"}', value: 1 }
          - { labels: '{alertname="RequestsRefused"}', value: 1 }
          - { labels: '{alertname="KafkaRequestsFail"}', value: 1 }
          - { labels: '{alertname="MemoryNearLimit"}', value: 1 }
          - { labels: '{alertname="ObjectsNearLimit"}', value: 1 }
          - { labels: '{alertname="DiskNearlyFull"}', value: 1 }
          - { labels: '{alertname="RecordsCorrupt"}', value: 1 }
          - { labels: '{alertname="ClockWrong"}', value: 1 }
          - { labels: '{alertname="RetentionHeld"}', value: 1 }
          - { labels: '{alertname="CertificateExpires"}', value: 1 }
          - { labels: '{alertname="RestorePointTooOld"}', value: 1 }

  - name: each trouble of a consumer is noticed
    interval: 1m
    input_series:
      - { series: 'up{job="pilgrimage",instance="a"}', values: 1x60 }
      - { series: 'pilgrimage_consumer_health_seconds{state="stuck"}', values: 0+60x60 }
      - { series: 'pilgrimage_consumer_blocked_seconds', values: 0+60x60 }
      - { series: 'pilgrimage_subscription_state{state="paused"}', values: 1x60 }
      - { series: 'pilgrimage_schedule_skipped_total', values: 0+1x60 }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1h
        exp_samples:
          - { labels: '{alertname="ConsumerUnhealthy"}', value: 1 }
          - { labels: '{alertname="BlockedByTransaction"}', value: 1 }
          - { labels: '{alertname="SubscriptionPaused"}', value: 1 }
          - { labels: '{alertname="ScheduleSkipped"}', value: 1 }
