# The two promises, and how fast their budgets burn.
#
# Of the submissions (POST /api/tasks and /api/tasks/batch) 99.9 % are answered without a server's
# error, and 99 % within 0.25 s, over 30 days. An alert wants a long and a short window to burn:
# the long one says that it matters, the short one that it still goes on. And five must have gone wrong: of 20
# submissions in a quiet night one is 5 %, and nobody's sleep. What failed while there was no leader was said then.
groups:
  - name: holdfast-slo-ratios
    interval: 30s
    rules:
      - record: cluster_job:holdfast_write_errors:ratio_rate5m
        expr: |
          (
            sum by (cluster, job) (
              rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch", http_response_status_code=~"5.."}[5m]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[5m])
            )
              or
            0 * sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[5m]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[5m]))
          )
            /
          sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[5m]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[5m]))
      - record: cluster_job:holdfast_write_slow:ratio_rate5m
        expr: |
          1 -
          sum by (cluster, job) (rate(http_server_request_duration_seconds_bucket{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch", le="0.25"}[5m]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[5m]))
            /
          sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[5m]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[5m]))
      - record: cluster_job:holdfast_write_errors:ratio_rate30m
        expr: |
          (
            sum by (cluster, job) (
              rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch", http_response_status_code=~"5.."}[30m]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[30m])
            )
              or
            0 * sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[30m]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[30m]))
          )
            /
          sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[30m]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[30m]))
      - record: cluster_job:holdfast_write_slow:ratio_rate30m
        expr: |
          1 -
          sum by (cluster, job) (rate(http_server_request_duration_seconds_bucket{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch", le="0.25"}[30m]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[30m]))
            /
          sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[30m]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[30m]))
      - record: cluster_job:holdfast_write_errors:ratio_rate1h
        expr: |
          (
            sum by (cluster, job) (
              rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch", http_response_status_code=~"5.."}[1h]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[1h])
            )
              or
            0 * sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[1h]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[1h]))
          )
            /
          sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[1h]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[1h]))
      - record: cluster_job:holdfast_write_slow:ratio_rate1h
        expr: |
          1 -
          sum by (cluster, job) (rate(http_server_request_duration_seconds_bucket{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch", le="0.25"}[1h]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[1h]))
            /
          sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[1h]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[1h]))
      - record: cluster_job:holdfast_write_errors:ratio_rate2h
        expr: |
          (
            sum by (cluster, job) (
              rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch", http_response_status_code=~"5.."}[2h]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[2h])
            )
              or
            0 * sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[2h]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[2h]))
          )
            /
          sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[2h]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[2h]))
      - record: cluster_job:holdfast_write_slow:ratio_rate2h
        expr: |
          1 -
          sum by (cluster, job) (rate(http_server_request_duration_seconds_bucket{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch", le="0.25"}[2h]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[2h]))
            /
          sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[2h]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[2h]))
      - record: cluster_job:holdfast_write_errors:ratio_rate6h
        expr: |
          (
            sum by (cluster, job) (
              rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch", http_response_status_code=~"5.."}[6h]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[6h])
            )
              or
            0 * sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[6h]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[6h]))
          )
            /
          sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[6h]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[6h]))
      - record: cluster_job:holdfast_write_slow:ratio_rate6h
        expr: |
          1 -
          sum by (cluster, job) (rate(http_server_request_duration_seconds_bucket{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch", le="0.25"}[6h]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[6h]))
            /
          sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[6h]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[6h]))
      - record: cluster_job:holdfast_write_errors:ratio_rate1d
        expr: |
          (
            sum by (cluster, job) (
              rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch", http_response_status_code=~"5.."}[1d]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[1d])
            )
              or
            0 * sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[1d]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[1d]))
          )
            /
          sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[1d]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[1d]))
      - record: cluster_job:holdfast_write_slow:ratio_rate1d
        expr: |
          1 -
          sum by (cluster, job) (rate(http_server_request_duration_seconds_bucket{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch", le="0.25"}[1d]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[1d]))
            /
          sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[1d]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[1d]))
      - record: cluster_job:holdfast_write_errors:ratio_rate3d
        expr: |
          (
            sum by (cluster, job) (
              rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch", http_response_status_code=~"5.."}[3d]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[3d])
            )
              or
            0 * sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[3d]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[3d]))
          )
            /
          sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[3d]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[3d]))
      - record: cluster_job:holdfast_write_slow:ratio_rate3d
        expr: |
          1 -
          sum by (cluster, job) (rate(http_server_request_duration_seconds_bucket{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch", le="0.25"}[3d]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[3d]))
            /
          sum by (cluster, job) (rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[3d]) and on (cluster, job, instance) last_over_time(holdfast_raft_term[3d]))

  - name: holdfast-slo
    interval: 30s
    rules:
      - alert: HoldfastWriteErrorsBurnFast
        expr: |
          (
            (
              cluster_job:holdfast_write_errors:ratio_rate1h > 14.4 * 0.001
                and
              cluster_job:holdfast_write_errors:ratio_rate5m > 14.4 * 0.001
            )
              or
            (
              cluster_job:holdfast_write_errors:ratio_rate6h > 6 * 0.001
                and
              cluster_job:holdfast_write_errors:ratio_rate30m > 6 * 0.001
            )
          )
            and on (cluster, job)
          sum by (cluster, job) (increase(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch", http_response_status_code=~"5.."}[6h])) >= 5
            unless on (cluster, job)
          max by (cluster, job) (holdfast_maintenance) == 1
            unless on (cluster)
          last_over_time(ALERTS{alertname="HoldfastNoLeader", alertstate="firing"}[30m])
            unless on (cluster)
          (last_over_time(ALERTS{alertname="HoldfastDiagnosed", incident_severity="critical"}[30m]) and on (cluster) cluster:holdfast_monitors_watching)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: 'Writes fail: the error budget of the month is gone in days.'
          description: '{{ $value | humanizePercentage }} of the submissions to job {{ $labels.job }} fail with a server''s error; 0.1 % may. At this pace the month''s budget is gone within days.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastwriteerrorsburnfast{{ end }}'
          dashboard_url: &overview '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-overview?var-cluster={{ $labels.cluster | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
          incident_url: &incident '{{ with or $externalLabels.cluster_view (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "cluster_view") }}{{ . }}/incidents{{ $node := "" }}{{ with $labels.node }}{{ $node = printf ", node=%q" . }}{{ end }}{{ with query (printf "topk(1, holdfast_monitor_incident_start_timestamp_seconds{cluster=%q%s})" $labels.cluster $node) }}/{{ first . | label "id" | urlquery }}{{ end }}{{ end }}'

      - alert: HoldfastWriteErrorsBurnSlow
        expr: |
          (
            (
              cluster_job:holdfast_write_errors:ratio_rate1d > 3 * 0.001
                and
              cluster_job:holdfast_write_errors:ratio_rate2h > 3 * 0.001
            )
              or
            (
              cluster_job:holdfast_write_errors:ratio_rate3d > 1 * 0.001
                and
              cluster_job:holdfast_write_errors:ratio_rate6h > 1 * 0.001
            )
          )
            and on (cluster, job)
          sum by (cluster, job) (increase(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch", http_response_status_code=~"5.."}[3d])) >= 5
            unless on (cluster, job)
          max by (cluster, job) (holdfast_maintenance) == 1
            unless on (cluster)
          last_over_time(ALERTS{alertname="HoldfastNoLeader", alertstate="firing"}[6h])
            unless on (cluster)
          (last_over_time(ALERTS{alertname="HoldfastDiagnosed", incident_severity="critical"}[6h]) and on (cluster) cluster:holdfast_monitors_watching)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'Writes fail a little too often.'
          description: '{{ $value | humanizePercentage }} of the submissions to job {{ $labels.job }} fail with a server''s error; 0.1 % may.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastwriteerrorsburnslow{{ end }}'
          dashboard_url: *overview
          incident_url: *incident

      - alert: HoldfastWriteLatencyBurnFast
        expr: |
          (
            (
              cluster_job:holdfast_write_slow:ratio_rate1h > 14.4 * 0.01
                and
              cluster_job:holdfast_write_slow:ratio_rate5m > 14.4 * 0.01
            )
              or
            (
              cluster_job:holdfast_write_slow:ratio_rate6h > 6 * 0.01
                and
              cluster_job:holdfast_write_slow:ratio_rate30m > 6 * 0.01
            )
          )
            and on (cluster, job)
          sum by (cluster, job) (increase(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[6h]))
            - sum by (cluster, job) (increase(http_server_request_duration_seconds_bucket{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch", le="0.25"}[6h])) >= 5
            unless on (cluster, job)
          max by (cluster, job) (holdfast_maintenance) == 1
            unless on (cluster)
          last_over_time(ALERTS{alertname="HoldfastNoLeader", alertstate="firing"}[30m])
            unless on (cluster)
          (last_over_time(ALERTS{alertname="HoldfastDiagnosed", incident_severity="critical"}[30m]) and on (cluster) cluster:holdfast_monitors_watching)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: 'Writes are slow: the latency budget of the month is gone in days.'
          description: '{{ $value | humanizePercentage }} of the submissions to job {{ $labels.job }} take longer than 0.25 s; 1 % may. At this pace the month''s budget is gone within days.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastwritelatencyburnfast{{ end }}'
          dashboard_url: *overview
          incident_url: *incident

      - alert: HoldfastWriteLatencyBurnSlow
        expr: |
          (
            (
              cluster_job:holdfast_write_slow:ratio_rate1d > 3 * 0.01
                and
              cluster_job:holdfast_write_slow:ratio_rate2h > 3 * 0.01
            )
              or
            (
              cluster_job:holdfast_write_slow:ratio_rate3d > 1 * 0.01
                and
              cluster_job:holdfast_write_slow:ratio_rate6h > 1 * 0.01
            )
          )
            and on (cluster, job)
          sum by (cluster, job) (increase(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}[3d]))
            - sum by (cluster, job) (increase(http_server_request_duration_seconds_bucket{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch", le="0.25"}[3d])) >= 5
            unless on (cluster, job)
          max by (cluster, job) (holdfast_maintenance) == 1
            unless on (cluster)
          last_over_time(ALERTS{alertname="HoldfastNoLeader", alertstate="firing"}[6h])
            unless on (cluster)
          (last_over_time(ALERTS{alertname="HoldfastDiagnosed", incident_severity="critical"}[6h]) and on (cluster) cluster:holdfast_monitors_watching)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'Writes are a little too often slow.'
          description: '{{ $value | humanizePercentage }} of the submissions to job {{ $labels.job }} take longer than 0.25 s; 1 % may.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastwritelatencyburnslow{{ end }}'
          dashboard_url: *overview
          incident_url: *incident
