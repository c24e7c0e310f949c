# /etc/prometheus/prometheus.yml: collects the metrics of three Roost nodes. Change the addresses.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

alerting:
  alertmanagers:
    - static_configs:
        - targets: ["localhost:9093"]

scrape_configs:
  - job_name: roost
    # For nodes with authentication (see README.md):
    #authorization: {credentials_file: roost.token}
    static_configs:
      - targets: ["10.0.0.1:6336", "10.0.0.2:6336", "10.0.0.3:6336"]
