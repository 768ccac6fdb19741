# Prometheus for a Holdfast cluster. Start it from this folder, or correct the path of the rules.
# The ports are the defaults; with ./dev up the coordinators' metrics are on 8180, 8181, 8182, the
# monitor's on 8090 and the recovery daemon's on 8091.
global:
  scrape_interval: 5s
  evaluation_interval: 5s
  # Where those who get alerts find the runbooks (docs/runbooks.md) and Grafana: the links of every alert begin so.
  external_labels:
    runbooks: https://docs.example.com/holdfast/runbooks.md
    grafana: https://grafana.example.com
    cluster_view: https://monitor.example.com:8090

rule_files:
  - ../alerts/rules/*.yml

alerting:
  # They are in the links, and no labels of an alert.
  alert_relabel_configs:
    - regex: runbooks|grafana|cluster_view
      action: labeldrop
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
