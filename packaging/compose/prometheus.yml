global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: pilgrimage
    static_configs:
      - targets: ["broker1:8080", "broker2:8080", "broker3:8080"]
    # For nodes with TLS and authentication, put their CA and a viewer's API key beside this file (in a container, mount
    # them into /etc/prometheus), and add:
    # scheme: https
    # tls_config: { ca_file: ca.pem }
    # authorization: { credentials_file: api-key }
