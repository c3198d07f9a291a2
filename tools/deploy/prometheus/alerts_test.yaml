# Unit tests of alerts.yaml. Run them with `promtool test rules alerts_test.yaml`.
#
# In each test, the alert must fire for the cluster `bad`, and not for the cluster `good`.
rule_files: [alerts.yaml]
evaluation_interval: 1m
group_eval_order: [quipu.rules, quipu.alerts]
tests:
  - name: QuipuProcessDown
    interval: 1m
    input_series:
      - {series: 'up{quipu_cluster="bad",instance="a"}', values: 1x4 0x9}
      - {series: 'up{quipu_cluster="good",instance="a"}', values: 1x8 0 1x4}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuProcessDown",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuProcessDown",alertstate="firing",
              severity="warning",quipu_cluster="bad",instance="a"}'

  - name: QuipuProcessNotReady
    interval: 1m
    input_series:
      - {series: 'quipu_ready{quipu_cluster="bad",instance="a"}', values: 0x10}
      - {series: 'quipu_ready{quipu_cluster="good",instance="a"}', values: 1x7 0x2}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuProcessNotReady",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuProcessNotReady",alertstate="firing",
              severity="warning",quipu_cluster="bad",instance="a"}'

  - name: QuipuProcessRestarting
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{quipu_cluster="bad",instance="a"}', values: 0+60x10}
      - {series: 'process_start_time_seconds{quipu_cluster="good",instance="a"}', values: 0x4 300x5}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuProcessRestarting",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuProcessRestarting",alertstate="firing",
              severity="warning",quipu_cluster="bad",instance="a"}'

  - name: QuipuClusterLabelMissing
    interval: 1m
    input_series:
      - {series: 'quipu_build_info{instance="a"}', values: 1x10}
      - {series: 'quipu_build_info{quipu_cluster="good",instance="a"}', values: 1x10}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuClusterLabelMissing",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuClusterLabelMissing",alertstate="firing",
              severity="warning",instance="a"}'

  - name: QuipuClusterUnavailable
    interval: 1m
    input_series:
      - {series: 'up{quipu_cluster="bad",instance="a"}', values: 1x4 stale}
      - {series: 'quipu_ready{quipu_cluster="bad",instance="a"}', values: 1x4 stale}
      - series: quipu_build_info{quipu_cluster="bad",instance="a",roles="gateway"}
        values: 1x4 stale
      - {series: 'quipu_ready{quipu_cluster="bad",instance="b"}', values: 1x10}
      - {series: 'quipu_build_info{quipu_cluster="bad",instance="b",roles="log"}', values: 1x10}
      - {series: 'up{quipu_cluster="good",instance="a"}', values: 1x10}
      - {series: 'quipu_ready{quipu_cluster="good",instance="a"}', values: 0x10}
      - series: quipu_build_info{quipu_cluster="good",instance="a",roles="gateway"}
        values: 1x10
      - {series: 'quipu_ready{quipu_cluster="good",instance="b"}', values: 1x10}
      - series: quipu_build_info{quipu_cluster="good",instance="b",roles="log,gateway,push,media"}
        values: 1x10
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuClusterUnavailable",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuClusterUnavailable",alertstate="firing",
              severity="critical",quipu_cluster="bad"}'

  - name: QuipuErrorBudgetFastBurn
    interval: 1m
    input_series:
      - series: quipu_client_requests_total{quipu_cluster="bad",api="websocket",outcome="ok"}
        values: 0+6000x70
      - series: quipu_client_requests_total{quipu_cluster="bad",api="websocket",outcome="failed"}
        values: 0x60 0+1200x9
      - series: quipu_client_requests_total{quipu_cluster="bad",api="rest",outcome="ok"}
        values: 0+600000x70
      - series: quipu_client_requests_total{quipu_cluster="bad",api="rest",outcome="failed"}
        values: 0x70
      - series: quipu_client_requests_total{quipu_cluster="good",api="rest",outcome="ok"}
        values: 0+6000x70
      - series: quipu_client_requests_total{quipu_cluster="good",api="rest",outcome="failed"}
        values: 0+24x70
      - series: quipu_client_requests_total{quipu_cluster="good",api="rest",outcome="rejected"}
        values: 0+6000x70
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuErrorBudgetFastBurn",alertstate="firing"}
        eval_time: 70m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuErrorBudgetFastBurn",alertstate="firing",
              severity="critical",quipu_cluster="bad",api="websocket"}'

  - name: An outage burns the budget although no request fails
    interval: 1m
    input_series:
      - {series: 'up{quipu_cluster="bad",instance="a"}', values: 1x70}
      - {series: 'quipu_build_info{quipu_cluster="bad",instance="a",roles="gateway"}', values: 1x70}
      - {series: 'quipu_ready{quipu_cluster="bad",instance="a"}', values: 1x64 0x5}
      - {series: 'up{quipu_cluster="good",instance="a"}', values: 1x70}
      - series: quipu_build_info{quipu_cluster="good",instance="a",roles="gateway"}
        values: 1x70
      - {series: 'quipu_ready{quipu_cluster="good",instance="a"}', values: 1x54 0 1x14}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuErrorBudgetFastBurn",alertstate="firing"}
        eval_time: 70m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuErrorBudgetFastBurn",alertstate="firing",
              severity="critical",quipu_cluster="bad",api="all"}'

  - name: One failure in an idle cluster does not raise an alert
    interval: 1m
    input_series:
      - series: quipu_client_requests_total{quipu_cluster="bad",api="rest",outcome="ok"}
        values: 0x70
      - series: quipu_client_requests_total{quipu_cluster="bad",api="rest",outcome="failed"}
        values: 0x60 0+10x9
      - series: quipu_client_requests_total{quipu_cluster="good",api="rest",outcome="ok"}
        values: 0x70
      - series: quipu_client_requests_total{quipu_cluster="good",api="rest",outcome="failed"}
        values: 0x66 1x3
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuErrorBudgetFastBurn",alertstate="firing"}
        eval_time: 70m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuErrorBudgetFastBurn",alertstate="firing",
              severity="critical",quipu_cluster="bad",api="rest"}'

  - name: QuipuErrorBudgetSlowBurn
    interval: 1m
    input_series:
      - series: quipu_client_requests_total{quipu_cluster="bad",api="rest",outcome="ok"}
        values: 0+6000x70
      - series: quipu_client_requests_total{quipu_cluster="bad",api="rest",outcome="failed"}
        values: 0+12x70
      - series: quipu_client_requests_total{quipu_cluster="good",api="rest",outcome="ok"}
        values: 0+6000x70
      - series: quipu_client_requests_total{quipu_cluster="good",api="rest",outcome="failed"}
        values: 0+3x70
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuErrorBudgetSlowBurn",alertstate="firing"}
        eval_time: 70m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuErrorBudgetSlowBurn",alertstate="firing",
              severity="warning",quipu_cluster="bad",api="rest"}'

  - name: QuipuSlowSends
    interval: 1m
    input_series:
      - series: quipu_ack_seconds_bucket{quipu_cluster="bad",instance="a",le="0.131072"}
        values: 0+90x30
      - series: quipu_ack_seconds_bucket{quipu_cluster="bad",instance="a",le="4.194304"}
        values: 0+100x30
      - series: quipu_ack_seconds_bucket{quipu_cluster="bad",instance="a",le="+Inf"}
        values: 0+100x30
      - series: quipu_ack_seconds_bucket{quipu_cluster="good",instance="a",le="0.131072"}
        values: 0+100x30
      - series: quipu_ack_seconds_bucket{quipu_cluster="good",instance="a",le="4.194304"}
        values: 0+100x30
      - series: quipu_ack_seconds_bucket{quipu_cluster="good",instance="a",le="+Inf"}
        values: 0+100x30
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuSlowSends",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuSlowSends",alertstate="firing",
              severity="warning",quipu_cluster="bad"}'

  - name: QuipuQuorumAtRisk
    interval: 1m
    input_series:
      - {series: 'quipu_shards_quorum_at_risk{quipu_cluster="bad",instance="a"}', values: 4x10}
      - {series: 'quipu_shards_quorum_at_risk{quipu_cluster="bad",instance="b"}', values: 0x10}
      - {series: 'quipu_shards_quorum_at_risk{quipu_cluster="good",instance="a"}', values: 0x7 4x2}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuQuorumAtRisk",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuQuorumAtRisk",alertstate="firing",
              severity="critical",quipu_cluster="bad"}'

  - name: QuipuShardWithoutLeader
    interval: 1m
    input_series:
      - {series: 'quipu_shards{quipu_cluster="bad",instance="a"}', values: 8x10}
      - {series: 'quipu_shards_led{quipu_cluster="bad",instance="a"}', values: 7x10}
      - {series: 'quipu_shards_leaderless{quipu_cluster="bad",instance="a"}', values: 1x10}
      - {series: 'quipu_shards{quipu_cluster="good",instance="a"}', values: 8x10}
      - {series: 'quipu_shards_led{quipu_cluster="good",instance="a"}', values: 8x4 4x5}
      - {series: 'quipu_shards_leaderless{quipu_cluster="good",instance="a"}', values: 0x10}
      - {series: 'quipu_shards_leaderless{quipu_cluster="good",instance="b"}', values: 8x4 0x5}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuShardWithoutLeader",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuShardWithoutLeader",alertstate="firing",
              severity="critical",quipu_cluster="bad"}'

  - name: QuipuFrequentElections
    interval: 1m
    input_series:
      - {series: 'quipu_shards{quipu_cluster="bad",instance="a"}', values: 8x30}
      - {series: 'quipu_raft_elections_total{quipu_cluster="bad",instance="a"}', values: 0+4x30}
      - {series: 'quipu_shards{quipu_cluster="good",instance="a"}', values: 8x30}
      - {series: 'quipu_raft_elections_total{quipu_cluster="good",instance="a"}', values: 0x20 40x9}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuFrequentElections",alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuFrequentElections",alertstate="firing",
              severity="warning",quipu_cluster="bad"}'

  - name: QuipuCorruptionDetected
    interval: 1m
    input_series:
      - series: quipu_corruptions_detected_total{quipu_cluster="bad",instance="a",kind="state"}
        values: 0x4 1x5
      - series: quipu_corruptions_detected_total{quipu_cluster="good",instance="a",kind="state"}
        values: 1x10
      - {series: 'quipu_scrub_errors_total{quipu_cluster="good",instance="a"}', values: 0x10}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuCorruptionDetected",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuCorruptionDetected",alertstate="firing",
              severity="warning",quipu_cluster="bad",instance="a"}'

  - name: QuipuReplicaFaulty
    interval: 1m
    input_series:
      - {series: 'quipu_shards_faulty{quipu_cluster="bad",instance="a"}', values: 1x20}
      - {series: 'quipu_shards_faulty{quipu_cluster="good",instance="a"}', values: 1x9 0x10}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuReplicaFaulty",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuReplicaFaulty",alertstate="firing",
              severity="critical",quipu_cluster="bad",instance="a"}'

  - name: QuipuDiskFillingUp
    interval: 1m
    input_series:
      - {series: 'quipu_disk_pressure{quipu_cluster="bad",instance="a"}', values: 1x10}
      - {series: 'quipu_disk_pressure{quipu_cluster="good",instance="a"}', values: 0x10}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuDiskFillingUp",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuDiskFillingUp",alertstate="firing",
              severity="warning",quipu_cluster="bad",instance="a"}'

  - name: QuipuDiskFull
    interval: 1m
    input_series:
      - {series: 'quipu_disk_pressure{quipu_cluster="bad",instance="a"}', values: 2x10}
      - {series: 'quipu_disk_pressure{quipu_cluster="good",instance="a"}', values: 1x10}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuDiskFull",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuDiskFull",alertstate="firing",
              severity="critical",quipu_cluster="bad",instance="a"}'

  - name: QuipuMediaDiskFillingUp
    interval: 1m
    input_series:
      - {series: 'quipu_media_disk_pressure{quipu_cluster="bad",instance="a"}', values: 1x10}
      - {series: 'quipu_media_disk_pressure{quipu_cluster="bad",instance="b"}', values: 1x10}
      - {series: 'quipu_media_disk_pressure{quipu_cluster="good",instance="a"}', values: 0x10}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuMediaDiskFillingUp",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuMediaDiskFillingUp",alertstate="firing",
              severity="warning",quipu_cluster="bad"}'

  - name: QuipuHistoryConflict
    interval: 1m
    input_series:
      - {series: 'quipu_history_conflicts{quipu_cluster="bad",instance="a"}', values: 1x10}
      - {series: 'quipu_history_conflicts{quipu_cluster="good",instance="a"}', values: 0x10}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuHistoryConflict",alertstate="firing"}
        eval_time: 1m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuHistoryConflict",alertstate="firing",
              severity="critical",quipu_cluster="bad",instance="a"}'

  - name: QuipuNodeDegraded
    interval: 1m
    input_series:
      - series: quipu_node_degraded{quipu_cluster="bad",instance="a",cause="disk-write"}
        values: 1x10
      - series: quipu_node_degraded{quipu_cluster="good",instance="a",cause="disk-write"}
        values: 0x10
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuNodeDegraded",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuNodeDegraded",alertstate="firing",
              severity="warning",quipu_cluster="bad",instance="a",cause="disk-write"}'

  - name: QuipuNodeStuck
    interval: 1m
    input_series:
      - series: quipu_stuck_peer{quipu_cluster="bad",instance="a"}
        values: 3x10
      - series: quipu_stuck_peer{quipu_cluster="good",instance="a"}
        values: 0x10
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuNodeStuck",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuNodeStuck",alertstate="firing",
              severity="warning",quipu_cluster="bad"}'

  - name: QuipuGatewayLoopStuck
    interval: 1m
    input_series:
      - series: quipu_gateway_loops_stuck{quipu_cluster="bad",instance="a"}
        values: 1x10
      - series: quipu_gateway_loops_stuck{quipu_cluster="good",instance="a"}
        values: 0x10
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuGatewayLoopStuck",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuGatewayLoopStuck",alertstate="firing",
              severity="warning",quipu_cluster="bad",instance="a"}'

  - name: QuipuDiskHung
    interval: 1m
    input_series:
      - series: quipu_node_delay_seconds{quipu_cluster="bad",instance="a",cause="disk-write"}
        values: 60x10
      - series: quipu_node_delay_seconds{quipu_cluster="good",instance="a",cause="disk-write"}
        values: 0.2x10
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuDiskHung",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuDiskHung",alertstate="firing",
              severity="critical",quipu_cluster="bad",instance="a",cause="disk-write"}'

  - name: QuipuLossyLink
    interval: 1m
    input_series:
      - series: quipu_peer_links_lossy{quipu_cluster="bad",instance="a"}
        values: 1x10
      - series: quipu_peer_links_lossy{quipu_cluster="good",instance="a"}
        values: 0x10
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuLossyLink",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuLossyLink",alertstate="firing",
              severity="warning",quipu_cluster="bad",instance="a"}'

  - name: QuipuLinkCut
    interval: 1m
    input_series:
      - series: quipu_peer_links_cut{quipu_cluster="bad",instance="a"}
        values: 1x10
      - series: quipu_peer_links_cut{quipu_cluster="good",instance="a"}
        values: 0x10
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuLinkCut",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuLinkCut",alertstate="firing",
              severity="warning",quipu_cluster="bad",instance="a"}'

  - name: QuipuSlowFsync
    interval: 1m
    input_series:
      - series: quipu_journal_fsync_seconds_bucket{quipu_cluster="bad",instance="a",le="0.131072"}
        values: 0+90x30
      - series: quipu_journal_fsync_seconds_bucket{quipu_cluster="bad",instance="a",le="4.194304"}
        values: 0+100x30
      - series: quipu_journal_fsync_seconds_bucket{quipu_cluster="bad",instance="a",le="+Inf"}
        values: 0+100x30
      - series: quipu_journal_fsync_seconds_bucket{quipu_cluster="good",instance="a",le="0.131072"}
        values: 0+100x30
      - series: quipu_journal_fsync_seconds_bucket{quipu_cluster="good",instance="a",le="4.194304"}
        values: 0+100x30
      - series: quipu_journal_fsync_seconds_bucket{quipu_cluster="good",instance="a",le="+Inf"}
        values: 0+100x30
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuSlowFsync",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuSlowFsync",alertstate="firing",
              severity="warning",quipu_cluster="bad",instance="a"}'

  - name: QuipuCertificateExpiring
    interval: 1m
    input_series:
      - {series: 'quipu_gateway_cert_seconds{quipu_cluster="bad",instance="a"}', values: 864000x20}
      - {series: 'quipu_peer_cert_seconds{quipu_cluster="bad",instance="a"}', values: 9000000x20}
      - {series: 'quipu_gateway_cert_seconds{quipu_cluster="good",instance="a"}', values: 0x20}
      - {series: 'quipu_peer_cert_seconds{quipu_cluster="good",instance="a"}', values: 9000000x20}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuCertificateExpiring",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuCertificateExpiring",alertstate="firing",
              severity="warning",quipu_cluster="bad",instance="a",certificate="gateway"}'

  - name: QuipuCertificateAlmostExpired
    interval: 1m
    input_series:
      - {series: 'quipu_peer_cert_seconds{quipu_cluster="bad",instance="a"}', values: 1x20}
      - {series: 'quipu_peer_cert_seconds{quipu_cluster="good",instance="a"}', values: 864000x20}
      - {series: 'quipu_peer_cert_seconds{quipu_cluster="good",instance="b"}', values: 0x20}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuCertificateAlmostExpired",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuCertificateAlmostExpired",alertstate="firing",
              severity="critical",quipu_cluster="bad",instance="a",certificate="peer"}'

  - name: QuipuClockSkew
    interval: 1m
    input_series:
      - {series: 'quipu_clock_skew_seconds{quipu_cluster="bad",instance="a"}', values: 30x20}
      - {series: 'quipu_clock_skew_seconds{quipu_cluster="good",instance="a"}', values: 1x20}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuClockSkew",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuClockSkew",alertstate="firing",
              severity="warning",quipu_cluster="bad",instance="a"}'

  - name: QuipuExpirySuspended
    interval: 1m
    input_series:
      - {series: 'quipu_clock_expiry_suspended{quipu_cluster="bad",instance="a"}', values: 1x20}
      - {series: 'quipu_build_info{quipu_cluster="bad",instance="a",roles="log"}', values: 1x20}
      - {series: 'quipu_clock_expiry_suspended{quipu_cluster="good",instance="a"}', values: 1x20}
      - series: quipu_build_info{quipu_cluster="good",instance="a",roles="gateway"}
        values: 1x20
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuExpirySuspended",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuExpirySuspended",alertstate="firing",
              severity="warning",quipu_cluster="bad",instance="a"}'

  - name: QuipuErasureStalled
    interval: 1m
    input_series:
      - series: quipu_erasure_stalled_seconds{quipu_cluster="bad",instance="a"}
        values: 30000x20
      - {series: 'quipu_erasure_stalled_seconds{quipu_cluster="good",instance="a"}', values: 600x20}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuErasureStalled",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuErasureStalled",alertstate="firing",
              severity="warning",quipu_cluster="bad",instance="a"}'

  - name: QuipuTierFailing
    interval: 1m
    input_series:
      - {series: 'quipu_tier_failing_seconds{quipu_cluster="bad",instance="a"}', values: 600x20}
      - {series: 'quipu_tier_failing_seconds{quipu_cluster="good",instance="a"}', values: 30x20}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuTierFailing",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuTierFailing",alertstate="firing",
              severity="warning",quipu_cluster="bad",instance="a"}'

  - name: QuipuTierObjectsMissing
    interval: 1m
    input_series:
      - {series: 'quipu_tier_missing_objects{quipu_cluster="bad",instance="a"}', values: 1x20}
      - {series: 'quipu_tier_missing_objects{quipu_cluster="good",instance="a"}', values: 0x20}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuTierObjectsMissing",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuTierObjectsMissing",alertstate="firing",
              severity="critical",quipu_cluster="bad",instance="a"}'

  - name: QuipuFanoutLag
    interval: 1m
    input_series:
      - series: quipu_consumer_lag_seconds{quipu_cluster="bad",instance="a",consumer="fanout"}
        values: 120x20
      - series: quipu_consumer_lag_seconds{quipu_cluster="good",instance="a",consumer="fanout"}
        values: 2x20
      - series: quipu_consumer_lag_seconds{quipu_cluster="good",instance="a",consumer="push"}
        values: 120x20
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuFanoutLag",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuFanoutLag",alertstate="firing",
              severity="critical",quipu_cluster="bad"}'

  - name: QuipuFanoutDropped
    interval: 1m
    input_series:
      - {series: 'quipu_fanout_dropped_total{quipu_cluster="bad",instance="a"}', values: 0x4 3x5}
      - {series: 'quipu_fanout_dropped_total{quipu_cluster="good",instance="a"}', values: 3x10}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuFanoutDropped",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuFanoutDropped",alertstate="firing",
              severity="warning",quipu_cluster="bad"}'

  - name: QuipuPushLag
    interval: 1m
    input_series:
      - series: quipu_consumer_lag_seconds{quipu_cluster="bad",instance="a",consumer="push"}
        values: 2000x20
      - series: quipu_consumer_lag_seconds{quipu_cluster="good",instance="a",consumer="push"}
        values: 900x20
      - series: quipu_consumer_lag_seconds{quipu_cluster="good",instance="a",consumer="kafka"}
        values: 2000x20
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuPushLag",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuPushLag",alertstate="firing",
              severity="warning",quipu_cluster="bad"}'

  - name: QuipuPushFailing
    interval: 1m
    input_series:
      - series: quipu_push_attempts_total{quipu_cluster="bad",instance="a",outcome="retry"}
        values: 0+5x20
      - series: quipu_push_attempts_total{quipu_cluster="good",instance="a",outcome="retry"}
        values: 0+5x20
      - series: quipu_push_attempts_total{quipu_cluster="good",instance="a",outcome="sent"}
        values: 0+50x20
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuPushFailing",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuPushFailing",alertstate="firing",
              severity="warning",quipu_cluster="bad"}'

  - name: QuipuNoPushWorker
    interval: 1m
    input_series:
      - {series: 'quipu_push_targets{quipu_cluster="bad",instance="a"}', values: 3x10}
      - {series: 'quipu_push_workers{quipu_cluster="bad",instance="a"}', values: 0x10}
      - {series: 'quipu_build_info{quipu_cluster="bad",instance="a",roles="log"}', values: 1x10}
      - {series: 'quipu_push_targets{quipu_cluster="good",instance="a"}', values: 3x10}
      - {series: 'quipu_push_workers{quipu_cluster="good",instance="a"}', values: 1x10}
      - {series: 'quipu_build_info{quipu_cluster="good",instance="a",roles="log"}', values: 1x10}
      - {series: 'quipu_push_targets{quipu_cluster="good",instance="b"}', values: 3x10}
      - {series: 'quipu_push_workers{quipu_cluster="good",instance="b"}', values: 0x10}
      - series: quipu_build_info{quipu_cluster="good",instance="b",roles="log,push"}
        values: 1x10
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuNoPushWorker",alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuNoPushWorker",alertstate="firing",
              severity="critical",quipu_cluster="bad"}'

  - name: QuipuOriginStalled
    interval: 1m
    input_series:
      - series: quipu_consumer_lag_records{quipu_cluster="bad",instance="a",consumer="origin"}
        values: 9x20
      - series: quipu_media_origin_total{quipu_cluster="bad",instance="a",outcome="retry"}
        values: 0+5x20
      - series: quipu_consumer_lag_records{quipu_cluster="good",instance="a",consumer="origin"}
        values: 9x20
      - series: quipu_media_origin_total{quipu_cluster="good",instance="a",outcome="uploaded"}
        values: 0+5x20
      - {series: 'quipu_media_origin_stuck{quipu_cluster="good",instance="a"}', values: 0x20}
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuOriginStalled",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuOriginStalled",alertstate="firing",
              severity="warning",quipu_cluster="bad"}'

  - name: QuipuConsumerGroupLag
    interval: 1m
    input_series:
      - series: quipu_consumer_lag_seconds{quipu_cluster="bad",instance="a",consumer="kafka"}
        values: 90000x20
      - series: quipu_consumer_lag_seconds{quipu_cluster="good",instance="a",consumer="kafka"}
        values: 3600x20
      - series: quipu_consumer_lag_seconds{quipu_cluster="good",instance="a",consumer="push"}
        values: 90000x20
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuConsumerGroupLag",alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuConsumerGroupLag",alertstate="firing",
              severity="warning",quipu_cluster="bad"}'

  - name: QuipuSlotMoveAbandoned
    interval: 1m
    input_series:
      - series: quipu_slot_moves_abandoned_total{quipu_cluster="bad",instance="a"}
        values: 0+1x50
      - series: quipu_slot_moves_abandoned_total{quipu_cluster="good",instance="a"}
        values: 0+0x50
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuSlotMoveAbandoned",alertstate="firing"}
        eval_time: 50m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuSlotMoveAbandoned",alertstate="firing",
              severity="warning",quipu_cluster="bad"}'

  - name: QuipuSlotMovePauses
    interval: 1m
    input_series:
      - series: quipu_slot_move_pause_seconds_sum{quipu_cluster="bad",instance="a"}
        values: 0+4x50
      - series: quipu_slot_move_pause_seconds_sum{quipu_cluster="good",instance="a"}
        values: 0+4x50
      - series: quipu_slot_move_pause_seconds_count{quipu_cluster="bad",instance="a"}
        values: 0+2x50
      - series: quipu_slot_move_pause_seconds_count{quipu_cluster="good",instance="a"}
        values: 0+40x50
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuSlotMovePauses",alertstate="firing"}
        eval_time: 50m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuSlotMovePauses",alertstate="firing",
              severity="warning",quipu_cluster="bad"}'

  - name: QuipuBackupBehind
    interval: 15s
    input_series:
      - series: quipu_backup_expected{quipu_cluster="bad",instance="a"}
        values: 1x40
      - series: quipu_backup_expected{quipu_cluster="good",instance="a"}
        values: 1x40
      - series: quipu_backup_expected{quipu_cluster="unconfigured",instance="a"}
        values: 0x40
      - series: quipu_backup_complete_seconds{quipu_cluster="bad",instance="a"}
        values: 0+15x20 300x19
      - series: quipu_backup_complete_seconds{quipu_cluster="good",instance="a"}
        values: 0+15x40
      - series: quipu_backup_complete_seconds{quipu_cluster="good",instance="restarted"}
        values: 0x40
      - series: quipu_backup_complete_seconds{quipu_cluster="unconfigured",instance="a"}
        values: 0x40
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuBackupBehind",alertstate="firing"}
        eval_time: 8m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuBackupBehind",alertstate="firing",
              severity="warning",quipu_cluster="bad"}'

  - name: QuipuBackupSnapshotsOld
    interval: 5m
    input_series:
      - series: quipu_backup_expected{quipu_cluster="bad",instance="a"}
        values: 1x600
      - series: quipu_backup_expected{quipu_cluster="good",instance="a"}
        values: 1x600
      - series: quipu_backup_snapshot_seconds{quipu_cluster="bad",instance="a"}
        values: 1x600
      - series: quipu_backup_snapshot_seconds{quipu_cluster="good",instance="a"}
        values: 1x300 86400x299
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuBackupSnapshotsOld",alertstate="firing"}
        eval_time: 49h
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuBackupSnapshotsOld",alertstate="firing",
              severity="warning",quipu_cluster="bad"}'

  - name: QuipuCacheHitRatioLow
    interval: 1m
    input_series:
      - series: quipu_cache_misses_total{quipu_cluster="bad",instance="a",cache="row"}
        values: 0+200000x50
      - series: quipu_cache_misses_total{quipu_cluster="good",instance="a",cache="row"}
        values: 0+200000x50
      - series: quipu_cache_hits_total{quipu_cluster="bad",instance="a",cache="row"}
        values: 0+100000x50
      - series: quipu_cache_hits_total{quipu_cluster="good",instance="a",cache="row"}
        values: 0+900000x50
      - series: quipu_page_cache_miss_bytes_total{quipu_cluster="bad",instance="a"}
        values: 0+2000000000x50
      - series: quipu_page_cache_miss_bytes_total{quipu_cluster="good",instance="a"}
        values: 0+2000000000x50
    promql_expr_test:
      - expr: ALERTS{alertname="QuipuCacheHitRatioLow",alertstate="firing"}
        eval_time: 50m
        exp_samples:
          - value: 1
            labels: 'ALERTS{alertname="QuipuCacheHitRatioLow",alertstate="firing",
              severity="warning",quipu_cluster="bad",instance="a",cache="row"}'
