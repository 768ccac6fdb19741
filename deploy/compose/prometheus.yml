# As ../prometheus.yml, with the names of ../compose.yml.
global:
  scrape_interval: 5s
  evaluation_interval: 5s
  external_labels:
    grafana: http://127.0.0.1:3000
    cluster_view: http://127.0.0.1:8090

rule_files:
  - rules/*.yml

alerting:
  alert_relabel_configs:
    - regex: grafana|cluster_view
      action: labeldrop
  alertmanagers:
    - static_configs:
        - targets: ['alertmanager:9093']

scrape_configs:
  - job_name: holdfast-coordinator
    honor_labels: true
    file_sd_configs:
      - files: [coordinators*.yml]

  - job_name: holdfast-monitor
    honor_labels: true
    static_configs:
      - targets: ['monitor:8090']
        labels: {cluster: holdfast}

  - job_name: holdfast-recovery
    honor_labels: true
    static_configs:
      - targets: ['recovery:8070']
        labels: {cluster: holdfast}
