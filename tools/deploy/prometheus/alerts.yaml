# Recording rules and alerts for Quipu. See docs/operations/monitoring.md.
#
# Every target needs the label quipu_cluster, with a different value for each cluster. Replace
# https://docs.example.org/quipu with the address at which you publish the docs directory.
# After a change, run `promtool test rules alerts_test.yaml`.
groups:
  - name: quipu.rules
    rules:
      # Readiness, with the roles of the process as a label.
      - record: instance:quipu_ready
        expr: |
          group by (quipu_cluster, instance, roles) (quipu_build_info)
          * on (quipu_cluster, instance) group_left max by (quipu_cluster, instance) (quipu_ready)
      # The gauges are 0 without TLS.
      - record: instance:quipu_cert_seconds
        expr: quipu_peer_cert_seconds > 0
        labels: {certificate: peer}
      - record: instance:quipu_cert_seconds
        expr: quipu_gateway_cert_seconds > 0
        labels: {certificate: gateway}

      # 1 while no gateway is ready, otherwise 0. A cluster whose targets have all disappeared from
      # service discovery is remembered for a day.
      - record: quipu_cluster:outage
        expr: |
          1 - max by (quipu_cluster) (instance:quipu_ready{roles=~".*gateway.*"})
          or
          group by (quipu_cluster) (last_over_time(up{quipu_cluster!=""}[1d]))
      - record: quipu_cluster:failures:rate5m
        expr: sum by (quipu_cluster, api) (rate(quipu_client_requests_total{outcome="failed"}[5m]))
      # The lower bound keeps a single failure in an almost idle cluster from raising an alert.
      - record: quipu_cluster:requests:rate5m
        expr: clamp_min(sum by (quipu_cluster, api) (rate(quipu_client_requests_total[5m])), 0.1)

      # The share of failed requests for api="rest" and api="websocket". Requests that reach no
      # gateway cannot be counted, so api="all" is the share of the time spent in an outage.
      - record: quipu_cluster:error_ratio:5m
        expr: |
          quipu_cluster:failures:rate5m / quipu_cluster:requests:rate5m
          or label_replace(sum_over_time(quipu_cluster:outage[5m:15s]) * 15 / 300,
            "api", "all", "", "")
      - record: quipu_cluster:error_ratio:30m
        expr: |
          sum_over_time(quipu_cluster:failures:rate5m[30m])
            / sum_over_time(quipu_cluster:requests:rate5m[30m])
          or label_replace(sum_over_time(quipu_cluster:outage[30m:15s]) * 15 / 1800,
            "api", "all", "", "")
      - record: quipu_cluster:error_ratio:1h
        expr: |
          sum_over_time(quipu_cluster:failures:rate5m[1h])
            / sum_over_time(quipu_cluster:requests:rate5m[1h])
          or label_replace(sum_over_time(quipu_cluster:outage[1h:15s]) * 15 / 3600,
            "api", "all", "", "")
      - record: quipu_cluster:error_ratio:6h
        expr: |
          sum_over_time(quipu_cluster:failures:rate5m[6h])
            / sum_over_time(quipu_cluster:requests:rate5m[6h])
          or label_replace(sum_over_time(quipu_cluster:outage[6h:15s]) * 15 / 21600,
            "api", "all", "", "")
      - record: quipu_cluster:error_ratio:3d
        expr: |
          sum_over_time(quipu_cluster:failures:rate5m[3d])
            / sum_over_time(quipu_cluster:requests:rate5m[3d])
          or label_replace(sum_over_time(quipu_cluster:outage[3d:15s]) * 15 / 259200,
            "api", "all", "", "")

  - name: quipu.alerts
    rules:
      - alert: QuipuProcessDown
        expr: up{quipu_cluster!=""} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Prometheus cannot scrape {{ $labels.instance }}.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#process-down

      - alert: QuipuProcessNotReady
        expr: quipu_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} fails its readiness check.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#process-not-ready

      - alert: QuipuProcessRestarting
        expr: changes(process_start_time_seconds{quipu_cluster!=""}[30m]) > 3
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} restarted {{ $value }} times in 30 minutes.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#process-down

      - alert: QuipuClusterLabelMissing
        expr: quipu_build_info{quipu_cluster=""}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} has no quipu_cluster label, so most alerts ignore it or mix
            clusters.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#cluster-label-missing

      - alert: QuipuClusterUnavailable
        expr: quipu_cluster:outage == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No gateway is ready, so clients cannot connect.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#cluster-unavailable

      # The next two alerts are the multiwindow burn-rate alerts of "Alerting on SLOs" in Google's
      # Site Reliability Workbook. They fire when 2 % of the budget of 30 days is spent in an hour,
      # 5 % in six hours, or 10 % in three days. The short window ends the alert after a recovery.
      - alert: QuipuErrorBudgetFastBurn
        expr: |
          (quipu_cluster:error_ratio:1h > 14.4 * 0.001
            and quipu_cluster:error_ratio:5m > 14.4 * 0.001)
          or
          (quipu_cluster:error_ratio:6h > 6 * 0.001 and quipu_cluster:error_ratio:30m > 6 * 0.001)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of {{ $labels.api }} requests fail. The objective is
            0.1 %.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#error-budget-burn

      - alert: QuipuErrorBudgetSlowBurn
        expr: quipu_cluster:error_ratio:3d > 1 * 0.001 and quipu_cluster:error_ratio:6h > 1 * 0.001
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value | humanizePercentage }} of {{ $labels.api }} requests fail. The objective is
            0.1 %.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#error-budget-burn

      - alert: QuipuSlowSends
        expr: |
          histogram_quantile(0.99, sum by (quipu_cluster, le) (rate(quipu_ack_seconds_bucket[5m])))
          > 0.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            The 99th percentile of the time to acknowledge a send is
            {{ $value | humanizeDuration }}.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#slow-sends

      - alert: QuipuQuorumAtRisk
        expr: sum by (quipu_cluster) (quipu_shards_quorum_at_risk) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value }} shards would lose their quorum if another node failed.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#quorum-at-risk

      # The first condition alone also holds when Prometheus cannot reach a leader, and the second
      # when one node is cut off from a healthy cluster.
      - alert: QuipuShardWithoutLeader
        expr: |
          max by (quipu_cluster) (quipu_shards) - sum by (quipu_cluster) (quipu_shards_led) > 0
          and
          max by (quipu_cluster) (quipu_shards_leaderless) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value }} shards have no leader. Their accounts cannot send or receive.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#shard-without-leader

      - alert: QuipuFrequentElections
        expr: |
          sum by (quipu_cluster) (increase(quipu_raft_elections_total[10m]))
          > 2 * max by (quipu_cluster) (quipu_shards)
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: Shards keep electing new leaders.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#frequent-elections

      - alert: QuipuCorruptionDetected
        expr: |
          sum without (kind) (increase(quipu_corruptions_detected_total[1h])) > 0
          or
          increase(quipu_scrub_errors_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} found corrupt data.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#corruption

      - alert: QuipuReplicaFaulty
        expr: quipu_shards_faulty > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value }} corrupt replicas on {{ $labels.instance }} have not been repaired.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#corruption

      - alert: QuipuDiskFillingUp
        expr: quipu_disk_pressure == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The data disk of {{ $labels.instance }} has passed disk.warn.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#disk-full

      - alert: QuipuDiskFull
        expr: quipu_disk_pressure >= 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The data disk of {{ $labels.instance }} is too full for new messages.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#disk-full

      - alert: QuipuMediaDiskFillingUp
        expr: max by (quipu_cluster) (quipu_media_disk_pressure) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of the media directory has passed disk.warn.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#disk-full

      # The threshold is a quarter of the default raft.election_timeout.
      - alert: QuipuSlotMoveAbandoned
        expr: sum by (quipu_cluster) (increase(quipu_slot_moves_abandoned_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: A slot move could not finish, and its source cancelled it.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#slot-moves

      - alert: QuipuSlotMovePauses
        expr: |
          sum by (quipu_cluster) (increase(quipu_slot_move_pause_seconds_sum[15m]))
          / sum by (quipu_cluster) (increase(quipu_slot_move_pause_seconds_count[15m])) > 1
        labels: {severity: warning}
        annotations:
          summary: >-
            Slot moves pause writes for {{ $value | humanizeDuration }} on average.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#slot-moves

      - alert: QuipuCacheHitRatioLow
        expr: |
          rate(quipu_cache_misses_total{cache=~"log|row|index"}[15m]) > 1000
            > rate(quipu_cache_hits_total[15m])
          and ignoring (cache) rate(quipu_page_cache_miss_bytes_total[15m]) > 16e6
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: >-
            Most lookups miss the {{ $labels.cache }} cache of {{ $labels.instance }}.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#cache-misses

      - alert: QuipuHistoryConflict
        expr: quipu_history_conflicts > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} holds messages that their shard may have lost."
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#history-conflict

      - alert: QuipuNodeDegraded
        expr: quipu_node_degraded == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} is much slower than the other nodes ({{ $labels.cause }}), and has
            given up its leaderships.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#degraded-node

      - alert: QuipuNodeStuck
        expr: max by (quipu_cluster) (quipu_stuck_peer) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $value }} has stopped responding, although its host is reachable.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#degraded-node

      - alert: QuipuGatewayLoopStuck
        expr: quipu_gateway_loops_stuck > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A thread that serves WebSocket clients on {{ $labels.instance }} is stuck.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#degraded-node

      - alert: QuipuDiskHung
        expr: quipu_node_delay_seconds{cause=~"disk-.*"} > 10
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A {{ $labels.cause }} on {{ $labels.instance }} does not complete.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#degraded-node

      - alert: QuipuLossyLink
        expr: quipu_peer_links_lossy > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} loses packets on its connections to {{ $value }} nodes."
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#degraded-node

      - alert: QuipuLinkCut
        expr: quipu_peer_links_cut > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value }} nodes that other nodes reach."
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#degraded-node

      - alert: QuipuSlowFsync
        expr: histogram_quantile(0.99, rate(quipu_journal_fsync_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The 99th percentile of fsync on {{ $labels.instance }} is
            {{ $value | humanizeDuration }}.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#slow-fsync

      # The backup reports to each node that it can reach. The gauges are 0 before the first report.
      - alert: QuipuBackupBehind
        expr: |
          time() - max by (quipu_cluster) (quipu_backup_complete_seconds) > 60
          and max by (quipu_cluster) (quipu_backup_expected) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The continuous backup of {{ $labels.quipu_cluster }} has fallen behind.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#backup-behind

      - alert: QuipuBackupSnapshotsOld
        expr: |
          time() - max by (quipu_cluster) (quipu_backup_snapshot_seconds > 0) > 2 * 86400
          and max by (quipu_cluster) (quipu_backup_expected) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The snapshots in the continuous backup of {{ $labels.quipu_cluster }} are
            {{ $value | humanizeDuration }} old.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#backup-behind

      - alert: QuipuCertificateExpiring
        expr: instance:quipu_cert_seconds < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires in
            {{ $value | humanizeDuration }}.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#certificate-expiry

      - alert: QuipuCertificateAlmostExpired
        expr: instance:quipu_cert_seconds < 2 * 86400
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: >-
            The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within two
            days or has expired.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#certificate-expiry

      - alert: QuipuClockSkew
        expr: quipu_clock_skew_seconds > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The clock of {{ $labels.instance }} differs from the cluster time by
            {{ $value | humanizeDuration }}.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#clock-skew

      - alert: QuipuExpirySuspended
        expr: |
          quipu_clock_expiry_suspended == 1
          and on (quipu_cluster, instance) quipu_build_info{roles=~".*log.*"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} does not trust its clock and deletes no expired data.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#clock-skew

      - alert: QuipuErasureStalled
        expr: quipu_erasure_stalled_seconds > 6 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            An erasure on {{ $labels.instance }} has made no progress for
            {{ $value | humanizeDuration }}.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#erasure-stalled

      - alert: QuipuTierFailing
        expr: quipu_tier_failing_seconds > 300
        labels: {severity: warning}
        annotations:
          summary: >-
            Tiered storage on {{ $labels.instance }} has been failing for
            {{ $value | humanizeDuration }}.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#tiered-storage

      - alert: QuipuTierObjectsMissing
        expr: quipu_tier_missing_objects > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} cannot find {{ $value }} objects of the log in tier.location.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#tiered-storage

      - alert: QuipuFanoutLag
        expr: max by (quipu_cluster) (quipu_consumer_lag_seconds{consumer="fanout"}) > 60
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Group messages are delayed by {{ $value | humanizeDuration }}.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#fan-out-lag

      - alert: QuipuFanoutDropped
        expr: sum by (quipu_cluster) (increase(quipu_fanout_dropped_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: Some members did not receive a group message.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#fan-out-lag

      # The threshold is twice the default push.low_priority_delay.
      - alert: QuipuPushLag
        expr: max by (quipu_cluster) (quipu_consumer_lag_seconds{consumer="push"}) > 1800
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Push notifications are delayed by {{ $value | humanizeDuration }}.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#push-notifications

      - alert: QuipuPushFailing
        expr: |
          sum by (quipu_cluster) (rate(quipu_push_attempts_total{outcome="retry"}[15m])) > 0
          unless
          sum by (quipu_cluster) (rate(quipu_push_attempts_total{outcome="sent"}[15m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Push notifications are being retried, and none succeeds.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#push-notifications

      - alert: QuipuNoPushWorker
        expr: |
          sum by (quipu_cluster) (
            quipu_push_targets > 0 and quipu_push_workers == 0
            unless on (quipu_cluster, instance) quipu_build_info{roles=~".*push.*"}
          )
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value }} devices wait for notifications, but no push worker is connected.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#no-push-worker

      - alert: QuipuOriginStalled
        expr: |
          sum by (quipu_cluster) (quipu_media_origin_stuck) > 0
          or
          sum by (quipu_cluster) (quipu_consumer_lag_records{consumer="origin"}) > 0
          unless
          sum by (quipu_cluster)
            (rate(quipu_media_origin_total{outcome=~"uploaded|removed"}[15m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value }} uploads to or deletions from the CDN origin make no progress.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#cdn-origin-stalled

      - alert: QuipuConsumerGroupLag
        expr: max by (quipu_cluster) (quipu_consumer_lag_seconds{consumer="kafka"}) > 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            A consumer group is {{ $value | humanizeDuration }} behind, and holds back retention.
          runbook_url: https://docs.example.org/quipu/operations/runbooks.md#consumer-group-lag
