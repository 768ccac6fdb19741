# Disks, memory, descriptors, connections, round trips.
#
# While a monitor that looks names the resource that a node runs out of, that one alert is enough.
groups:
  - name: holdfast-resources
    rules:
      - alert: HoldfastLogSyncSlow
        expr: |
          histogram_quantile(0.99,
            sum by (cluster, job, instance, node, le) (rate(holdfast_log_sync_duration_seconds_bucket[5m]))
          ) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'Log syncs of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} are slow.'
          description: 'The 99th percentile of log syncs of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has been above 0.5 s for 10 minutes; it is {{ $value | printf "%.2f" }} s. Every write waits for a sync on a majority.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastlogsyncslow'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-storage?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: &incident '{{ with $externalLabels.cluster_view }}{{ . }}/incidents{{ $node := "" }}{{ with $labels.node }}{{ $node = printf ", node=%q" . }}{{ end }}{{ with query (printf "topk(1, holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=~%q%s})" $labels.cluster (or $labels.kind ".*") $node) }}/{{ first . | label "id" | urlquery }}{{ end }}{{ end }}'

      - alert: HoldfastLogSyncVerySlow
        expr: |
          histogram_quantile(0.99,
            sum by (cluster, job, instance, node, le) (rate(holdfast_log_sync_duration_seconds_bucket[5m]))
          ) > 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: 'Log syncs of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} are slow.'
          description: 'The 99th percentile of log syncs of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has been above 1 s for 10 minutes; it is {{ $value | printf "%.2f" }} s. Every write waits for a sync on a majority.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastlogsyncveryslow'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-storage?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastPeerRttHigh
        expr: |
          min_over_time(holdfast_peer_rtt_seconds[5m]) > 0.15
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The round trip from {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} to {{ $labels.peer | reReplaceAll "[]@<]" "$0 " }} is long.'
          description: 'The round trip between {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} and {{ $labels.peer | reReplaceAll "[]@<]" "$0 " }} has not been below {{ $value | printf "%.2f" }} s for 5 minutes. Election time-outs must be ten times that.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastpeerrtthigh'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-raft?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastDiskFillsUp
        expr: |
          predict_linear(holdfast_disk_free_bytes[1h], 4 * 3600) < 0
            and
          holdfast_disk_free_bytes / holdfast_disk_size_bytes < 0.5
            unless on (cluster, node)
          max by (cluster, node) (holdfast_monitor_anomalies{kind="resource_exhaustion"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'The disk of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} will be full within 4 hours.'
          description: 'As it has gone for the last hour, the disk of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} will be full within 4 hours. Below the limit on free space the node refuses writes.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastdiskfillsup'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-storage?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastDiskNearlyFull
        expr: |
          100 * last_over_time(holdfast_disk_free_bytes[1h])
            / last_over_time(holdfast_disk_size_bytes[1h]) < 15
            and
          last_over_time(holdfast_disk_free_bytes[1h]) < 5 * 2^30
            unless on (cluster, node)
          max by (cluster, node) (holdfast_monitor_anomalies{kind="resource_exhaustion"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The disk of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} is nearly full.'
          description: '{{ $value | printf "%.1f" }} % of the disk of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} are free, less than 15 %.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastdisknearlyfull'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-storage?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastDiskAtFloor
        expr: |
          max by (cluster, job, instance, node) (last_over_time(holdfast_health_check{check="disk", state="failing"}[1h])) == 1
        for: 30s
        labels:
          severity: critical
          wakes: recovery
        annotations:
          summary: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} refuses writes: free disk space is below the limit.'
          description: 'The disk of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has less free than disk_floor_percent or disk_reserve_mb leave. It takes no writes until there is room.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastdiskatfloor'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-storage?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastMemoryHigh
        expr: |
          100 * process_resident_memory_bytes / holdfast_memory_limit_bytes > 90
            unless on (cluster, node)
          max by (cluster, node) (holdfast_monitor_anomalies{kind="resource_exhaustion"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} is near its memory limit.'
          description: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} uses {{ $value | printf "%.0f" }} % of max_memory_mb. At the limit it refuses new tasks.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastmemoryhigh'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-node?var-cluster={{ $labels.cluster | urlquery }}&var-node={{ $labels.node | urlquery }}'
          incident_url: *incident

      - alert: HoldfastDescriptorsHigh
        expr: |
          100 * process_open_fds / process_max_fds > 80
            and on (cluster, job, instance)
          holdfast_raft_term
            unless on (cluster, node)
          max by (cluster, node) (holdfast_monitor_anomalies{kind="resource_exhaustion"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} runs out of file descriptors.'
          description: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has {{ $value | printf "%.0f" }} % of its file descriptors open.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastdescriptorshigh'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-node?var-cluster={{ $labels.cluster | urlquery }}&var-node={{ $labels.node | urlquery }}'
          incident_url: *incident

      - alert: HoldfastConnectionsRefused
        expr: |
          increase(holdfast_http_connections_refused_total[10m]) > 0
            unless on (cluster, node)
          (last_over_time(ALERTS{alertname="HoldfastDiagnosed", kind="resource_exhaustion"}[10m]) and on (cluster) cluster:holdfast_monitors_watching)
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} refuses connections.'
          description: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has refused {{ $value | printf "%.0f" }} connections beyond max_concurrent_connections within 10 minutes.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastconnectionsrefused'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-node?var-cluster={{ $labels.cluster | urlquery }}&var-node={{ $labels.node | urlquery }}'
          incident_url: *incident
