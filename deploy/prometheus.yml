# Prometheus for a Holdfast cluster. Start it from this folder, or correct the path of the rules.
# The ports are the defaults; with ./dev up the coordinators' metrics are on 8180, 8181, 8182, the
# monitor's on 8090 and the recovery daemon's on 8091. The links of alerts are set in the monitor's config.
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files:
  - ../alerts/rules/*.yml

alerting:
  alertmanagers:
    - static_configs:
        - targets: ['127.0.0.1:9093']

scrape_configs:
  # Alerts and dashboards take jobs of any name. The label cluster tells several clusters apart; one
  # cluster needs none.
  - job_name: holdfast-coordinator
    honor_labels: true
    static_configs:
      - labels:
          cluster: holdfast
        targets:
          - coordinator1.example.com:9090
          - coordinator2.example.com:9090
          - coordinator3.example.com:9090

  - job_name: holdfast-monitor
    honor_labels: true
    static_configs:
      - labels:
          cluster: holdfast
        targets: ['127.0.0.1:8090']

  - job_name: holdfast-recovery
    honor_labels: true
    static_configs:
      - labels:
          cluster: holdfast
        targets: ['127.0.0.1:8070']
