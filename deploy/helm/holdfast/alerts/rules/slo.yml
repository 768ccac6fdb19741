# The three service level objectives, and how fast their error budgets burn.
#
# Over 30 days, 99.9 % of the submissions of tasks and runs succeed, and 99 % are answered within 0.25 s.
# 99 % of the runs get a verdict.
#
# A dead node counts no requests, so an outage is measured in time and the rest in requests:
#
#   errors = 1 - (share of the time without an outage) * (share of the submissions in that time that succeeded)
#
# That is what a client sees if it submits at a steady rate. The first group samples both every 5 s, and every
# window is a sum of those samples. `rate(...[10s]) or irate(...[3m])` is the latest rate at any scrape interval up
# to a minute.
groups:
  - name: holdfast-slo-samples
    interval: 5s
    rules:
      # Stays at 0 while all nodes are dead, as long as they are still scraped or a monitor watches their cluster.
      - record: cluster_job:holdfast_nodes_answering:count
        expr: |
          count by (cluster, job) (holdfast_raft_term)
            or
          0 * last_over_time(cluster_job:holdfast_nodes_answering:count[1h])
            and on (cluster, job) up
            or
          0 * last_over_time(cluster_job:holdfast_nodes_answering:count[1h])
            and on (cluster) (holdfast_monitor_service unless on (cluster) holdfast_raft_term)

      # A node answers 503 at its connection limit before the request reaches the histogram.
      - record: cluster_job_code:holdfast_submissions:rate
        expr: |
          sum by (cluster, job, http_response_status_code) (
            (
              rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch|/api/runs"}[10s])
                or
              irate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch|/api/runs"}[3m])
                or
              label_replace(
                rate(holdfast_submissions_refused_total{reason="connections"}[10s])
                  or
                irate(holdfast_submissions_refused_total{reason="connections"}[3m]),
                "http_response_status_code", "503", "", ""
              )
            )
              and on (cluster, job, instance) holdfast_raft_term
          )

      - record: cluster_job:holdfast_submissions_accepted:rate
        expr: |
          sum by (cluster, job) (cluster_job_code:holdfast_submissions:rate{http_response_status_code=~"2.."})
            or
          0 * cluster_job:holdfast_nodes_answering:count

      - record: instance_state:holdfast_monitor_service_seconds:rate
        expr: |
          (
            rate(holdfast_monitor_service_seconds_total{state!="unknown"}[10s])
              or
            irate(holdfast_monitor_service_seconds_total{state!="unknown"}[3m])
          )
            and holdfast_monitor_service_seconds_total

      # Of several monitors, the one that sees the most service is believed: the others may be cut off.
      - record: cluster:holdfast_monitor_not_serving:ratio
        expr: |
          min by (cluster) (
            sum without (state) (instance_state:holdfast_monitor_service_seconds:rate{state="not_serving"})
              /
            (sum without (state) (instance_state:holdfast_monitor_service_seconds:rate) > 0)
          )

      # The share of the latest seconds in which the cluster accepted no submission. The first line that has a value counts:
      # 1. No outage if the monitor reports one but submissions keep succeeding. Those that fail are then counted.
      # 2. The monitor's verdict.
      # 3. Without a verdict, an outage if no node knows a leader,
      # 4. or if no node answers.
      - record: cluster_job:holdfast_outage:ratio
        expr: |
          (0 * (min_over_time(cluster_job:holdfast_submissions_accepted:rate[30s]) > 0) and on (cluster) cluster:holdfast_monitor_not_serving:ratio == 1)
            or
          (0 * cluster_job:holdfast_nodes_answering:count + on (cluster) group_left () cluster:holdfast_monitor_not_serving:ratio)
            or
          (1 - max by (cluster, job) (holdfast_raft_has_leader))
            or
          (cluster_job:holdfast_nodes_answering:count == bool 0)

      # Submissions per second outside of outages: all, those that failed, and those that were slow.
      - record: cluster_job:holdfast_writes:rate
        expr: |
          sum by (cluster, job) (cluster_job_code:holdfast_submissions:rate)
            and max_over_time(cluster_job:holdfast_outage:ratio[10s]) == 0
            or
          0 * cluster_job:holdfast_outage:ratio
      # 499 means that the client gave up waiting.
      - record: cluster_job:holdfast_writes_failed:rate
        expr: |
          sum by (cluster, job) (cluster_job_code:holdfast_submissions:rate{http_response_status_code=~"5..|499"})
            and cluster_job:holdfast_writes:rate > 0
            or
          0 * cluster_job:holdfast_writes:rate
      - record: cluster_job:holdfast_writes_slow:rate
        expr: |
          sum by (cluster, job) (
            (
              rate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch|/api/runs"}[10s])
                - ignoring (le) rate(http_server_request_duration_seconds_bucket{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch|/api/runs", le="0.25"}[10s])
                or
              irate(http_server_request_duration_seconds_count{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch|/api/runs"}[3m])
                - ignoring (le) irate(http_server_request_duration_seconds_bucket{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch|/api/runs", le="0.25"}[3m])
            )
              and on (cluster, job, instance) holdfast_raft_term
          )
            and cluster_job:holdfast_writes:rate > 0
            or
          0 * cluster_job:holdfast_writes:rate

      - record: cluster_job:holdfast_write_errors:ratio_rate5m
        expr: |
          1 - (1 - avg_over_time(cluster_job:holdfast_outage:ratio[5m]))
            * (1 - sum_over_time(cluster_job:holdfast_writes_failed:rate[5m]) / clamp_min(sum_over_time(cluster_job:holdfast_writes:rate[5m]), 1e-9))
      - record: cluster_job:holdfast_write_slow:ratio_rate5m
        expr: |
          sum_over_time(cluster_job:holdfast_writes_slow:rate[5m]) / (sum_over_time(cluster_job:holdfast_writes:rate[5m]) > 0)
      - record: cluster_job:holdfast_write_errors:ratio_rate30m
        expr: |
          1 - (1 - avg_over_time(cluster_job:holdfast_outage:ratio[30m]))
            * (1 - sum_over_time(cluster_job:holdfast_writes_failed:rate[30m]) / clamp_min(sum_over_time(cluster_job:holdfast_writes:rate[30m]), 1e-9))
      - record: cluster_job:holdfast_write_slow:ratio_rate30m
        expr: |
          sum_over_time(cluster_job:holdfast_writes_slow:rate[30m]) / (sum_over_time(cluster_job:holdfast_writes:rate[30m]) > 0)
      - record: cluster_job:holdfast_write_errors:ratio_rate1h
        expr: |
          1 - (1 - avg_over_time(cluster_job:holdfast_outage:ratio[1h]))
            * (1 - sum_over_time(cluster_job:holdfast_writes_failed:rate[1h]) / clamp_min(sum_over_time(cluster_job:holdfast_writes:rate[1h]), 1e-9))
      - record: cluster_job:holdfast_write_slow:ratio_rate1h
        expr: |
          sum_over_time(cluster_job:holdfast_writes_slow:rate[1h]) / (sum_over_time(cluster_job:holdfast_writes:rate[1h]) > 0)

  # An alert needs a long and a short window to burn: the long one shows that it matters, the short one that it still
  # lasts. At least five submissions must be affected (a sample stands for 5 s), because in a quiet night one in
  # 20 is already 5 %. Maintenance, and an outage that had its own alert, raise none.
  - name: holdfast-slo-hours
    interval: 30s
    rules:
      - record: cluster_job:holdfast_write_errors:ratio_rate2h
        expr: |
          1 - (1 - avg_over_time(cluster_job:holdfast_outage:ratio[2h]))
            * (1 - sum_over_time(cluster_job:holdfast_writes_failed:rate[2h]) / clamp_min(sum_over_time(cluster_job:holdfast_writes:rate[2h]), 1e-9))
      - record: cluster_job:holdfast_write_slow:ratio_rate2h
        expr: |
          sum_over_time(cluster_job:holdfast_writes_slow:rate[2h]) / (sum_over_time(cluster_job:holdfast_writes:rate[2h]) > 0)
      - record: cluster_job:holdfast_write_errors:ratio_rate6h
        expr: |
          1 - (1 - avg_over_time(cluster_job:holdfast_outage:ratio[6h]))
            * (1 - sum_over_time(cluster_job:holdfast_writes_failed:rate[6h]) / clamp_min(sum_over_time(cluster_job:holdfast_writes:rate[6h]), 1e-9))
      - record: cluster_job:holdfast_write_slow:ratio_rate6h
        expr: |
          sum_over_time(cluster_job:holdfast_writes_slow:rate[6h]) / (sum_over_time(cluster_job:holdfast_writes:rate[6h]) > 0)

      - alert: HoldfastWriteErrorsBurnFast
        expr: |
          (
            (cluster_job:holdfast_write_errors:ratio_rate1h > 14.4 * 0.001 and cluster_job:holdfast_write_errors:ratio_rate5m > 14.4 * 0.001)
              or
            (cluster_job:holdfast_write_errors:ratio_rate6h > 6 * 0.001 and cluster_job:holdfast_write_errors:ratio_rate30m > 6 * 0.001)
          )
            and
          5 * sum_over_time(cluster_job:holdfast_writes_failed:rate[6h]) >= 5
            unless on (cluster, job)
          max_over_time(holdfast_maintenance[30m]) == 1
            unless on (cluster)
          last_over_time(ALERTS{alertname="HoldfastNoLeader", alertstate="firing"}[30m])
            unless on (cluster)
          (last_over_time(ALERTS{alertname="HoldfastDiagnosed", incident_severity="critical"}[30m]) and on (cluster) cluster:holdfast_monitors_watching)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: 'Writes fail: the error budget of the month is gone in days.'
          description: '{{ $value | humanizePercentage }} of the submissions to job {{ $labels.job }} fail with a server error; the objective allows 0.1 %. At this pace the month''s budget is gone within days.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastwriteerrorsburnfast{{ end }}'
          dashboard_url: &overview '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-overview?var-cluster={{ $labels.cluster | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
          incident_url: &incidents '{{ with or $externalLabels.cluster_view (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "cluster_view") }}{{ . }}/incidents{{ end }}'

      - alert: HoldfastWriteLatencyBurnFast
        expr: |
          (
            (cluster_job:holdfast_write_slow:ratio_rate1h > 14.4 * 0.01 and cluster_job:holdfast_write_slow:ratio_rate5m > 14.4 * 0.01)
              or
            (cluster_job:holdfast_write_slow:ratio_rate6h > 6 * 0.01 and cluster_job:holdfast_write_slow:ratio_rate30m > 6 * 0.01)
          )
            and
          5 * sum_over_time(cluster_job:holdfast_writes_slow:rate[6h]) >= 5
            unless on (cluster, job)
          max_over_time(holdfast_maintenance[30m]) == 1
            unless on (cluster)
          last_over_time(ALERTS{alertname="HoldfastNoLeader", alertstate="firing"}[30m])
            unless on (cluster)
          (last_over_time(ALERTS{alertname="HoldfastDiagnosed", incident_severity="critical"}[30m]) and on (cluster) cluster:holdfast_monitors_watching)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: 'Writes are slow: the latency budget of the month is gone in days.'
          description: '{{ $value | humanizePercentage }} of the submissions to job {{ $labels.job }} take longer than 0.25 s; the objective allows 1 %. At this pace the month''s budget is gone within days.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastwritelatencyburnfast{{ end }}'
          dashboard_url: *overview
          incident_url: *incidents

  - name: holdfast-slo-days
    interval: 2m
    rules:
      - record: cluster_job:holdfast_write_errors:ratio_rate1d
        expr: |
          1 - (1 - avg_over_time(cluster_job:holdfast_outage:ratio[1d]))
            * (1 - sum_over_time(cluster_job:holdfast_writes_failed:rate[1d]) / clamp_min(sum_over_time(cluster_job:holdfast_writes:rate[1d]), 1e-9))
      - record: cluster_job:holdfast_write_slow:ratio_rate1d
        expr: |
          sum_over_time(cluster_job:holdfast_writes_slow:rate[1d]) / (sum_over_time(cluster_job:holdfast_writes:rate[1d]) > 0)
      - record: cluster_job:holdfast_write_errors:ratio_rate3d
        expr: |
          1 - (1 - avg_over_time(cluster_job:holdfast_outage:ratio[3d]))
            * (1 - sum_over_time(cluster_job:holdfast_writes_failed:rate[3d]) / clamp_min(sum_over_time(cluster_job:holdfast_writes:rate[3d]), 1e-9))
      - record: cluster_job:holdfast_write_slow:ratio_rate3d
        expr: |
          sum_over_time(cluster_job:holdfast_writes_slow:rate[3d]) / (sum_over_time(cluster_job:holdfast_writes:rate[3d]) > 0)
      - record: cluster_job:holdfast_write_errors:ratio_rate30d
        expr: |
          1 - (1 - avg_over_time(cluster_job:holdfast_outage:ratio[30d]))
            * (1 - sum_over_time(cluster_job:holdfast_writes_failed:rate[30d]) / clamp_min(sum_over_time(cluster_job:holdfast_writes:rate[30d]), 1e-9))
      - record: cluster_job:holdfast_write_slow:ratio_rate30d
        expr: |
          sum_over_time(cluster_job:holdfast_writes_slow:rate[30d]) / (sum_over_time(cluster_job:holdfast_writes:rate[30d]) > 0)

      - record: cluster_job:holdfast_runs_without_verdict:ratio_rate3d
        expr: |
          sum by (cluster, job) (increase(holdfast_runs_judged_total{outcome="no_verdict"}[3d]))
            / clamp_min(sum by (cluster, job) (increase(holdfast_runs_judged_total[3d])), 1)
      - record: cluster_job:holdfast_runs_without_verdict:ratio_rate30d
        expr: |
          sum by (cluster, job) (increase(holdfast_runs_judged_total{outcome="no_verdict"}[30d]))
            / clamp_min(sum by (cluster, job) (increase(holdfast_runs_judged_total[30d])), 1)

      # What is left of each budget. Time of which Prometheus has no samples has spent none; 30 days have 518400 samples.
      - record: cluster_job:holdfast_write_errors:budget_left30d
        expr: |
          1 - cluster_job:holdfast_write_errors:ratio_rate30d / 0.001 * count_over_time(cluster_job:holdfast_outage:ratio[30d]) / 518400
      - record: cluster_job:holdfast_write_slow:budget_left30d
        expr: |
          1 - cluster_job:holdfast_write_slow:ratio_rate30d / 0.01 * count_over_time(cluster_job:holdfast_outage:ratio[30d]) / 518400
            or
          group by (cluster, job) (cluster_job:holdfast_write_errors:budget_left30d)
      - record: cluster_job:holdfast_runs_without_verdict:budget_left30d
        expr: |
          1 - cluster_job:holdfast_runs_without_verdict:ratio_rate30d / 0.01

      - alert: HoldfastWriteErrorsBurnSlow
        expr: |
          (
            (cluster_job:holdfast_write_errors:ratio_rate1d > 3 * 0.001 and cluster_job:holdfast_write_errors:ratio_rate2h > 3 * 0.001)
              or
            (cluster_job:holdfast_write_errors:ratio_rate3d > 1 * 0.001 and cluster_job:holdfast_write_errors:ratio_rate6h > 1 * 0.001)
          )
            and
          5 * sum_over_time(cluster_job:holdfast_writes_failed:rate[3d]) >= 5
            unless on (cluster, job)
          max_over_time(holdfast_maintenance[6h]) == 1
            unless on (cluster)
          last_over_time(ALERTS{alertname="HoldfastNoLeader", alertstate="firing"}[6h])
            unless on (cluster)
          (last_over_time(ALERTS{alertname="HoldfastDiagnosed", incident_severity="critical"}[6h]) and on (cluster) cluster:holdfast_monitors_watching)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'Writes fail slightly more often than the objective allows.'
          description: '{{ $value | humanizePercentage }} of the submissions to job {{ $labels.job }} fail with a server error; the objective allows 0.1 %.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastwriteerrorsburnslow{{ end }}'
          dashboard_url: *overview
          incident_url: *incidents

      - alert: HoldfastWriteLatencyBurnSlow
        expr: |
          (
            (cluster_job:holdfast_write_slow:ratio_rate1d > 3 * 0.01 and cluster_job:holdfast_write_slow:ratio_rate2h > 3 * 0.01)
              or
            (cluster_job:holdfast_write_slow:ratio_rate3d > 1 * 0.01 and cluster_job:holdfast_write_slow:ratio_rate6h > 1 * 0.01)
          )
            and
          5 * sum_over_time(cluster_job:holdfast_writes_slow:rate[3d]) >= 5
            unless on (cluster, job)
          max_over_time(holdfast_maintenance[6h]) == 1
            unless on (cluster)
          last_over_time(ALERTS{alertname="HoldfastNoLeader", alertstate="firing"}[6h])
            unless on (cluster)
          (last_over_time(ALERTS{alertname="HoldfastDiagnosed", incident_severity="critical"}[6h]) and on (cluster) cluster:holdfast_monitors_watching)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'Writes are slow slightly more often than the objective allows.'
          description: '{{ $value | humanizePercentage }} of the submissions to job {{ $labels.job }} take longer than 0.25 s; the objective allows 1 %.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastwritelatencyburnslow{{ end }}'
          dashboard_url: *overview
          incident_url: *incidents

  # Only the leader counts a run, so the nodes' counters are summed. A window without runs has the ratio 0.
  - name: holdfast-slo-runs
    interval: 1m
    rules:
      - record: cluster_job:holdfast_runs_without_verdict:ratio_rate1h
        expr: |
          sum by (cluster, job) (increase(holdfast_runs_judged_total{outcome="no_verdict"}[1h]))
            / clamp_min(sum by (cluster, job) (increase(holdfast_runs_judged_total[1h])), 1)
      - record: cluster_job:holdfast_runs_without_verdict:ratio_rate6h
        expr: |
          sum by (cluster, job) (increase(holdfast_runs_judged_total{outcome="no_verdict"}[6h]))
            / clamp_min(sum by (cluster, job) (increase(holdfast_runs_judged_total[6h])), 1)

      # The counter can't tell one person's broken runs from everybody's. So this takes ten runs, and pages nobody:
      # that is left to the incidents, which know whose runs are affected.
      - alert: HoldfastRunVerdictsBurn
        expr: |
          (
            cluster_job:holdfast_runs_without_verdict:ratio_rate6h > 6 * 0.01 and cluster_job:holdfast_runs_without_verdict:ratio_rate1h > 6 * 0.01
              and sum by (cluster, job) (increase(holdfast_runs_judged_total{outcome="no_verdict"}[6h])) >= 10
              or
            cluster_job:holdfast_runs_without_verdict:ratio_rate3d > 1 * 0.01 and cluster_job:holdfast_runs_without_verdict:ratio_rate6h > 1 * 0.01
              and sum by (cluster, job) (increase(holdfast_runs_judged_total{outcome="no_verdict"}[3d])) >= 20
          )
            unless on (cluster, job)
          max_over_time(holdfast_maintenance[6h]) == 1
            unless on (cluster)
          last_over_time(ALERTS{alertname="HoldfastNoLeader", alertstate="firing"}[6h])
            unless on (cluster)
          (last_over_time(ALERTS{alertname="HoldfastDiagnosed", incident_severity="critical"}[6h]) and on (cluster) cluster:holdfast_monitors_watching)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'More runs end without a verdict than the objective allows.'
          description: '{{ $value | humanizePercentage }} of the runs on job {{ $labels.job }} end without a verdict; the objective allows 1 %.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastrunverdictsburn{{ end }}'
          dashboard_url: *overview
          incident_url: *incidents
