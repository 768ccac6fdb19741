# Disks, memory, descriptors, connections, round trips.
#
# While a monitor that looks names the resource that a node runs out of, that one alert is enough.
groups:
  - name: holdfast-resources
    interval: 15s
    rules:
      # Nodes whose slowness the monitor saw end, and whose latest syncs bear that out. The window of the next two rules
      # still holds it.
      - record: node:holdfast_slowness_ended
        expr: |
          group by (cluster, node) (max_over_time(incident:holdfast_open{kind=~"slow_follower|deadlock"}[6m]) > 0)
            and on (cluster)
          cluster:holdfast_monitors_watching
            unless on (cluster, node)
          incident:holdfast_open > 0
            unless on (cluster, node)
          histogram_quantile(0.99, sum by (cluster, node, le) (rate(holdfast_log_sync_duration_seconds_bucket[90s]))) > 0.5

      - alert: HoldfastLogSyncSlow
        expr: |
          histogram_quantile(0.99,
            sum by (cluster, job, instance, node, le) (rate(holdfast_log_sync_duration_seconds_bucket[5m]))
          ) > 0.5
            unless on (cluster, node)
          node:holdfast_slowness_ended
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'Log syncs of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} are slow.'
          description: 'The 99th percentile of log syncs of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has been above 0.5 s for 10 minutes; it is {{ $value | printf "%.2f" }} s. Every write waits for a sync on a majority.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastlogsyncslow{{ end }}'
          dashboard_url: &storage '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-storage?var-cluster={{ $labels.cluster | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
          incident_url: &incidents '{{ with or $externalLabels.cluster_view (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "cluster_view") }}{{ . }}/incidents{{ end }}'

      - alert: HoldfastLogSyncVerySlow
        expr: |
          histogram_quantile(0.99,
            sum by (cluster, job, instance, node, le) (rate(holdfast_log_sync_duration_seconds_bucket[5m]))
          ) > 1
            unless on (cluster, node)
          node:holdfast_slowness_ended
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: 'Log syncs of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} are slow.'
          description: 'The 99th percentile of log syncs of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has been above 1 s for 10 minutes; it is {{ $value | printf "%.2f" }} s. Every write waits for a sync on a majority.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastlogsyncveryslow{{ end }}'
          dashboard_url: *storage
          incident_url: *incidents

      - alert: HoldfastPeerRttHigh
        expr: |
          min_over_time(holdfast_peer_rtt_seconds[2m]) > 0.15
            unless on (cluster)
          incident:holdfast_recent{kind=~"deadlock|slow_follower"}
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The round trip from {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} to {{ $labels.peer | reReplaceAll "[]@<]" "$0 " }} is long.'
          description: 'The round trip between {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} and {{ $labels.peer | reReplaceAll "[]@<]" "$0 " }} has been above 0.15 s for 10 minutes; it is {{ $value | printf "%.2f" }} s. Election time-outs must be ten times that.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastpeerrtthigh{{ end }}'
          dashboard_url: &raft '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-raft?var-cluster={{ $labels.cluster | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
          incident_url: *incidents

      # Growth of the piece cache does not count, because the cache stops by itself before the disk is low.
      - alert: HoldfastDiskFillsUp
        expr: |
          predict_linear(holdfast_disk_free_bytes[1h], 4 * 3600) < 0
            and
          holdfast_disk_free_bytes / holdfast_disk_size_bytes < 0.5
            unless
          predict_linear(holdfast_disk_free_bytes[1h], 4 * 3600) + predict_linear(holdfast_piece_cache_size_bytes[1h], 4 * 3600) >= 0
            unless on (cluster, instance)
          ALERTS{alertname="HoldfastDiskNearlyFull", alertstate="firing"}
            unless on (cluster, node)
          max by (cluster, node) (holdfast_monitor_anomalies{kind="resource_exhaustion"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'The disk of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} will be full within 4 hours.'
          description: 'At the rate of the last hour, the disk of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} will be full within 4 hours. Below the limit on free space the node refuses writes.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastdiskfillsup{{ end }}'
          dashboard_url: *storage
          incident_url: *incidents

      - alert: HoldfastDiskNearlyFull
        expr: |
          100 * last_over_time(holdfast_disk_free_bytes[1h])
            / last_over_time(holdfast_disk_size_bytes[1h]) < 15
            and
          last_over_time(holdfast_disk_free_bytes[1h]) < 5 * 2^30
            and on (cluster, job, instance, node)
          (
            holdfast_disk_free_bytes
              or on (cluster, job, node)
            (last_over_time(holdfast_disk_free_bytes[1h]) unless on (cluster, job, instance, node) instance:holdfast_retired)
          )
            unless on (cluster, node)
          max by (cluster, node) (holdfast_monitor_anomalies{kind="resource_exhaustion"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The disk of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} is nearly full.'
          description: '{{ $value | printf "%.1f" }} % of the disk of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} are free, less than 15 %.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastdisknearlyfull{{ end }}'
          dashboard_url: *storage
          incident_url: *incidents

      - alert: HoldfastDiskAtFloor
        expr: |
          max by (cluster, job, instance, node) (
            holdfast_health_check{check="disk", state="failing"}
              or on (cluster, job, node)
            (last_over_time(holdfast_health_check{check="disk", state="failing"}[1h]) unless on (cluster, job, instance, node) instance:holdfast_retired)
          ) == 1
        for: 75s
        labels:
          severity: critical
          wakes: recovery
        annotations:
          summary: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} refuses writes: free disk space is below the limit.'
          description: 'The disk of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has less free space than disk_floor_percent or disk_reserve_mb requires. The node takes no writes until there is room.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastdiskatfloor{{ end }}'
          dashboard_url: *storage
          incident_url: *incidents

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
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastmemoryhigh{{ end }}'
          dashboard_url: &node '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-node?var-cluster={{ $labels.cluster | urlquery }}&var-node={{ $labels.node | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
          incident_url: *incidents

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
          summary: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} is running out of file descriptors.'
          description: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has {{ $value | printf "%.0f" }} % of its file descriptors open.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastdescriptorshigh{{ end }}'
          dashboard_url: *node
          incident_url: *incidents

      - alert: HoldfastConnectionsRefused
        expr: |
          increase(holdfast_http_connections_refused_total[10m]) > 0
            unless on (cluster, node)
          (last_over_time(ALERTS{alertname="HoldfastDiagnosed", kind="resource_exhaustion"}[10m]) and on (cluster) cluster:holdfast_monitors_watching)
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} refuses connections.'
          description: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has refused {{ $value | printf "%.0f" }} connections beyond its connection limit within 10 minutes.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastconnectionsrefused{{ end }}'
          dashboard_url: *node
          incident_url: *incidents
