# A sample Prometheus configuration. See docs/operations/monitoring.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yaml]

alerting:
  alertmanagers:
    - static_configs:
        - targets: [alertmanager.example.org:9093]

scrape_configs:
  - job_name: quipu
    # Remove scheme and tls_config if the processes serve plain HTTP behind a load balancer.
    scheme: https
    tls_config:
      # For the certificate that `quipuctl cluster init` issues, copy pki/bundle.crt and set:
      # ca_file: bundle.crt
      # For a public certificate, set a name that it contains:
      # server_name: chat.example.org
    static_configs:
      # List gateway.listen of every process, whatever its roles, and never the load balancer.
      - targets: [node1.example.org:8443, node2.example.org:8443, node3.example.org:8443]
        labels:
          # The rules and dashboards require this label. Use a different value for each cluster.
          quipu_cluster: production
