# promtool test rules alerts/tests/resources.yml
rule_files:
  - ../rules/resources.yml

evaluation_interval: 5s

tests:
  - name: 'HoldfastLogSyncSlow: it ends with the incident, although its window still holds the slow syncs'
    interval: 15s
    input_series:
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="0.5"}'
        values: '0x60 15+15x29'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="1"}'
        values: '0+15x90'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="+Inf"}'
        values: '0+15x90'
      - series: 'incident:holdfast_open{cluster="c1", job="monitor", node="node-1", kind="slow_follower", severity="warning"}'
        values: '1x60 0x29'
      - series: 'cluster:holdfast_monitors_watching{cluster="c1"}'
        values: '1x90'
    promql_expr_test:
      - expr: count(ALERTS{alertname="HoldfastLogSyncSlow", alertstate="firing"})
        eval_time: 14m
        exp_samples: [{labels: '{}', value: 1}]
      - expr: ALERTS{alertname=~"HoldfastLogSync.*"}
        eval_time: 17m
        exp_samples: []

  - name: 'HoldfastLogSyncSlow: the end of an incident says nothing about syncs that are still slow'
    interval: 15s
    input_series:
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="0.5"}'
        values: '0x70'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="1"}'
        values: '0+15x70'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="+Inf"}'
        values: '0+15x70'
      - series: 'incident:holdfast_open{cluster="c1", job="monitor", node="node-1", kind="slow_follower", severity="warning"}'
        values: '0x50 1x4 0x14'
      - series: 'cluster:holdfast_monitors_watching{cluster="c1"}'
        values: '1x70'
    promql_expr_test:
      - expr: count(ALERTS{alertname="HoldfastLogSyncSlow", alertstate="firing"})
        eval_time: 17m
        exp_samples: [{labels: '{}', value: 1}]

  - name: 'HoldfastLogSyncSlow: syncs take up to a second'
    interval: 15s
    input_series:
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="0.1"}'
        values: '0x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="0.25"}'
        values: '0x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="0.5"}'
        values: '0x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="1"}'
        values: '0+10x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="2.5"}'
        values: '0+10x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="5"}'
        values: '0+10x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="+Inf"}'
        values: '0+10x120'
    alert_rule_test:
      - eval_time: 9m
        alertname: HoldfastLogSyncSlow
        exp_alerts: []
      - eval_time: 12m
        alertname: HoldfastLogSyncSlow
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'a:9090'
              node: 'node-1'
              job: 'coordinator'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'The 99th percentile of log syncs of node-1 has been above 0.5 s for 10 minutes; it is 0.99 s. Every write waits for a sync on a majority.'
              runbook_url: ''
              summary: 'Log syncs of node-1 are slow.'

  - name: 'HoldfastLogSyncSlow: syncs take up to a tenth of a second'
    interval: 15s
    input_series:
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="0.1"}'
        values: '0+10x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="0.25"}'
        values: '0+10x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="0.5"}'
        values: '0+10x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="1"}'
        values: '0+10x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="2.5"}'
        values: '0+10x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="5"}'
        values: '0+10x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="+Inf"}'
        values: '0+10x120'
    alert_rule_test:
      - eval_time: 12m
        alertname: HoldfastLogSyncSlow
        exp_alerts: []
      - eval_time: 25m
        alertname: HoldfastLogSyncSlow
        exp_alerts: []

  - name: 'HoldfastLogSyncVerySlow: syncs take seconds'
    interval: 15s
    input_series:
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="0.1"}'
        values: '0x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="0.25"}'
        values: '0x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="0.5"}'
        values: '0x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="1"}'
        values: '0x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="2.5"}'
        values: '0+10x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="5"}'
        values: '0+10x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="+Inf"}'
        values: '0+10x120'
    alert_rule_test:
      - eval_time: 9m
        alertname: HoldfastLogSyncVerySlow
        exp_alerts: []
      - eval_time: 12m
        alertname: HoldfastLogSyncVerySlow
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'a:9090'
              node: 'node-1'
              job: 'coordinator'
              severity: 'critical'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'The 99th percentile of log syncs of node-1 has been above 1 s for 10 minutes; it is 2.48 s. Every write waits for a sync on a majority.'
              runbook_url: ''
              summary: 'Log syncs of node-1 are slow.'

  - name: 'HoldfastLogSyncVerySlow: syncs take half a second'
    interval: 15s
    input_series:
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="0.1"}'
        values: '0x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="0.25"}'
        values: '0x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="0.5"}'
        values: '0+10x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="1"}'
        values: '0+10x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="2.5"}'
        values: '0+10x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="5"}'
        values: '0+10x120'
      - series: 'holdfast_log_sync_duration_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", le="+Inf"}'
        values: '0+10x120'
    alert_rule_test:
      - eval_time: 12m
        alertname: HoldfastLogSyncVerySlow
        exp_alerts: []
      - eval_time: 25m
        alertname: HoldfastLogSyncVerySlow
        exp_alerts: []

  - name: 'HoldfastPeerRttHigh: the way is long'
    interval: 15s
    input_series:
      - series: 'holdfast_peer_rtt_seconds{cluster="c1", job="coordinator", instance="a:9090", node="node-1", peer="node-2"}'
        values: '0.001x8 0.3x120'
    alert_rule_test:
      - eval_time: 11m
        alertname: HoldfastPeerRttHigh
        exp_alerts: []
      - eval_time: 15m
        alertname: HoldfastPeerRttHigh
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'a:9090'
              node: 'node-1'
              job: 'coordinator'
              peer: 'node-2'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'The round trip between node-1 and node-2 has been above 0.15 s for 10 minutes; it is 0.30 s. Election time-outs must be ten times that.'
              runbook_url: ''
              summary: 'The round trip from node-1 to node-2 is long.'

  - name: 'HoldfastPeerRttHigh: another zone is near enough'
    interval: 15s
    input_series:
      - series: 'holdfast_peer_rtt_seconds{cluster="c1", job="coordinator", instance="a:9090", node="node-1", peer="node-2"}'
        values: '0.03x120'
    alert_rule_test:
      - eval_time: 12m
        alertname: HoldfastPeerRttHigh
        exp_alerts: []
      - eval_time: 25m
        alertname: HoldfastPeerRttHigh
        exp_alerts: []

  - name: 'HoldfastDiskFillsUp: it loses 20 GB an hour'
    interval: 15s
    input_series:
      - series: 'holdfast_disk_free_bytes{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '45000000000-83333333x400'
      - series: 'holdfast_disk_size_bytes{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '100000000000x400'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastDiskFillsUp
        exp_alerts: []
      - eval_time: 40m
        alertname: HoldfastDiskFillsUp
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'a:9090'
              node: 'node-1'
              job: 'coordinator'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'At the rate of the last hour, the disk of node-1 will be full within 4 hours. Below the limit on free space the node refuses writes.'
              runbook_url: ''
              summary: 'The disk of node-1 will be full within 4 hours.'

  - name: 'HoldfastDiskFillsUp: only the piece cache grows'
    interval: 15s
    input_series:
      - series: 'holdfast_disk_free_bytes{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '9000000000-25000000x160'
      - series: 'holdfast_piece_cache_size_bytes{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0+25000000x160'
      - series: 'holdfast_disk_size_bytes{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '20000000000x160'
    alert_rule_test:
      - eval_time: 40m
        alertname: HoldfastDiskFillsUp
        exp_alerts: []

  - name: 'HoldfastDiskFillsUp: it loses 1 GB an hour'
    interval: 15s
    input_series:
      - series: 'holdfast_disk_free_bytes{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '45000000000-4166666x400'
      - series: 'holdfast_disk_size_bytes{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '100000000000x400'
    alert_rule_test:
      - eval_time: 40m
        alertname: HoldfastDiskFillsUp
        exp_alerts: []
      - eval_time: 90m
        alertname: HoldfastDiskFillsUp
        exp_alerts: []

  - name: 'HoldfastDiskNearlyFull: a tenth is free'
    interval: 15s
    input_series:
      - series: 'holdfast_disk_free_bytes{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '10000000000x8 4000000000x60'
      - series: 'holdfast_disk_size_bytes{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '40000000000x400'
    alert_rule_test:
      - eval_time: 11m
        alertname: HoldfastDiskNearlyFull
        exp_alerts: []
      - eval_time: 13m
        alertname: HoldfastDiskNearlyFull
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'a:9090'
              node: 'node-1'
              job: 'coordinator'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: '10.0 % of the disk of node-1 are free, less than 15 %.'
              runbook_url: ''
              summary: 'The disk of node-1 is nearly full.'

  - name: 'HoldfastDiskAtFloor: the node says so'
    interval: 15s
    input_series:
      - series: 'holdfast_health_check{cluster="c1", job="coordinator", instance="a:9090", node="node-1", check="disk", state="failing"}'
        values: '0x4 1x20'
    alert_rule_test:
      - eval_time: 60s
        alertname: HoldfastDiskAtFloor
        exp_alerts: []
      - eval_time: 3m
        alertname: HoldfastDiskAtFloor
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'a:9090'
              node: 'node-1'
              job: 'coordinator'
              severity: 'critical'
              wakes: 'recovery'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'The disk of node-1 has less free space than disk_floor_percent or disk_reserve_mb requires. The node takes no writes until there is room.'
              runbook_url: ''
              summary: 'node-1 refuses writes: free disk space is below the limit.'

  - name: 'HoldfastDiskAtFloor: a nearly full disk takes writes'
    interval: 15s
    input_series:
      - series: 'holdfast_health_check{cluster="c1", job="coordinator", instance="a:9090", node="node-1", check="disk", state="degraded"}'
        values: '1x24'
      - series: 'holdfast_health_check{cluster="c1", job="coordinator", instance="a:9090", node="node-1", check="disk", state="failing"}'
        values: '0x24'
    alert_rule_test:
      - eval_time: 2m
        alertname: HoldfastDiskAtFloor
        exp_alerts: []
      - eval_time: 5m
        alertname: HoldfastDiskAtFloor
        exp_alerts: []

  - name: 'HoldfastMemoryHigh: 95 of 100 parts are in use'
    interval: 15s
    input_series:
      - series: 'process_resident_memory_bytes{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '500x4 950x80'
      - series: 'holdfast_memory_limit_bytes{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '1000x84'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastMemoryHigh
        exp_alerts: []
      - eval_time: 12m
        alertname: HoldfastMemoryHigh
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'a:9090'
              node: 'node-1'
              job: 'coordinator'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'node-1 uses 95 % of max_memory_mb. At the limit it refuses new tasks.'
              runbook_url: ''
              summary: 'node-1 is near its memory limit.'

  - name: 'HoldfastDescriptorsHigh: 90 of 100 are open'
    interval: 15s
    input_series:
      - series: 'process_open_fds{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '50x4 90x80'
      - series: 'process_max_fds{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '100x84'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '1x84'
      # Somebody else's program on the same Prometheus.
      - series: 'process_open_fds{job="shop", instance="shop:80"}'
        values: '99x84'
      - series: 'process_max_fds{job="shop", instance="shop:80"}'
        values: '100x84'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastDescriptorsHigh
        exp_alerts: []
      - eval_time: 12m
        alertname: HoldfastDescriptorsHigh
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'a:9090'
              node: 'node-1'
              job: 'coordinator'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'node-1 has 90 % of its file descriptors open.'
              runbook_url: ''
              summary: 'node-1 is running out of file descriptors.'

  - name: 'HoldfastConnectionsRefused: clients were turned away'
    interval: 15s
    input_series:
      - series: 'holdfast_http_connections_refused_total{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x8 30x40'
    alert_rule_test:
      - eval_time: 105s
        alertname: HoldfastConnectionsRefused
        exp_alerts: []
      - eval_time: 3m
        alertname: HoldfastConnectionsRefused
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'a:9090'
              node: 'node-1'
              job: 'coordinator'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'node-1 has refused 30 connections beyond its connection limit within 10 minutes.'
              runbook_url: ''
              summary: 'node-1 refuses connections.'

  - name: 'A node in trouble returns healthy at a new address'
    interval: 15s
    input_series:
      - series: 'holdfast_health_check{cluster="c1", job="coordinator", instance="a:9090", node="node-1", check="disk", state="failing"}'
        values: '1x48 stale'
      - series: 'holdfast_health_check{cluster="c1", job="coordinator", instance="z:9090", node="node-1", check="disk", state="failing"}'
        values: '_x52 0x20'
      - series: 'holdfast_disk_free_bytes{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '1x48 stale'
      - series: 'holdfast_disk_free_bytes{cluster="c1", job="coordinator", instance="z:9090", node="node-1"}'
        values: '_x52 90x20'
      - series: 'holdfast_disk_size_bytes{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '100x48 stale'
      - series: 'holdfast_disk_size_bytes{cluster="c1", job="coordinator", instance="z:9090", node="node-1"}'
        values: '_x52 100x20'
    promql_expr_test:
      - eval_time: 12m30s
        expr: 'count by (alertname) (ALERTS{alertname=~"Holdfast(DiskAtFloor|DiskNearlyFull)", alertstate="firing"})'
        exp_samples:
          - {labels: '{alertname="HoldfastDiskAtFloor"}', value: 1}
          - {labels: '{alertname="HoldfastDiskNearlyFull"}', value: 1}
      - eval_time: 14m
        expr: 'count by (alertname) (ALERTS{alertname=~"Holdfast(DiskAtFloor|DiskNearlyFull)", alertstate="firing"})'
        exp_samples: []
