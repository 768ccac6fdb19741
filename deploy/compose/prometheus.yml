# As ../prometheus.yml, with the names of ../compose.yml.
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files:
  - rules/*.yml

alerting:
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
