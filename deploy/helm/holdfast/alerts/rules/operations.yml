# What is to be done in time: backups, certificates, open faults, switches somebody forgot.
groups:
  - name: holdfast-operations
    interval: 15s
    rules:
      - alert: HoldfastBackupTooOld
        expr: |
          (
            (time() - max by (cluster, job) (holdfast_backup_last_timestamp_seconds)) / 3600 > 26
          )
            and
          max by (cluster, job) (holdfast_backup_last_timestamp_seconds) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'The last backup is too old.'
          description: 'The last backup of job {{ $labels.job }} was sent {{ $value | printf "%.0f" }} hours ago; one a day is expected.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastbackuptooold{{ end }}'
          dashboard_url: &storage '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-storage?var-cluster={{ $labels.cluster | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
          incident_url: &incidents '{{ with or $externalLabels.cluster_view (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "cluster_view") }}{{ . }}/incidents{{ end }}'

      - alert: HoldfastBackupMissing
        # It was there 26 hours ago: a new cluster has a day's time.
        expr: |
          max by (cluster, job) (holdfast_backup_last_timestamp_seconds) == 0
            and
          count by (cluster, job) (holdfast_raft_term offset 26h) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'No backup was ever made of this cluster.'
          description: 'The coordinators of job {{ $labels.job }} have been running for more than 26 hours and have sent no backup.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastbackupmissing{{ end }}'
          dashboard_url: *storage
          incident_url: *incidents

      - alert: HoldfastCertificateExpires
        expr: |
          (holdfast_tls_certificate_end_timestamp_seconds - time()) / 86400 < 14
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'The certificate of {{ or $labels.node $labels.instance | reReplaceAll "[]@<]" "$0 " }} expires soon.'
          description: 'The certificate of {{ or $labels.node $labels.instance | reReplaceAll "[]@<]" "$0 " }} ends in {{ $value | printf "%.1f" }} days. The node loads a new one without a restart.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastcertificateexpires{{ end }}'
          dashboard_url: &node '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-node?var-cluster={{ $labels.cluster | urlquery }}&var-node={{ $labels.node | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
          incident_url: *incidents

      - alert: HoldfastCertificateExpiresNow
        expr: |
          (holdfast_tls_certificate_end_timestamp_seconds - time()) / 86400 < 3
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: 'The certificate of {{ or $labels.node $labels.instance | reReplaceAll "[]@<]" "$0 " }} is about to expire, or has.'
          description: 'The certificate of {{ or $labels.node $labels.instance | reReplaceAll "[]@<]" "$0 " }} ends in {{ $value | printf "%.1f" }} days; then no client can connect to it.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastcertificateexpiresnow{{ end }}'
          dashboard_url: *node
          incident_url: *incidents

      - alert: HoldfastRecoveryHalted
        expr: |
          max by (cluster, job, instance) (holdfast_recovery_halted or on (cluster, job) last_over_time(holdfast_recovery_halted[1h])) == 1
        for: 75s
        labels:
          severity: critical
        annotations:
          summary: 'The recovery daemon has halted, and repairs nothing.'
          description: 'Recovery daemon {{ $labels.instance }} has been unable to write its audit or to finish a round for a minute.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastrecoveryhalted{{ end }}'
          dashboard_url: &recovery '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-recovery?var-cluster={{ $labels.cluster | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
          incident_url: *incidents

      - alert: HoldfastWouldNotStart
        expr: |
          max by (cluster, node) (holdfast_monitor_start_blocked) == 1
            or
          max by (cluster, job, instance) (holdfast_recovery_start_blocked) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ or $labels.node (print "Recovery daemon " $labels.instance) | reReplaceAll "[]@<]" "$0 " }} would not start again.'
          description: 'It keeps running with its old settings, but its config or a file that it needs is broken. Fix that before it restarts.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastwouldnotstart{{ end }}'
          dashboard_url: *recovery
          incident_url: *incidents

      - alert: HoldfastRecoveryBrakeOn
        expr: |
          max by (cluster, job, instance) (holdfast_recovery_brake or on (cluster, job) last_over_time(holdfast_recovery_brake[1h])) == 1
            or
          max by (cluster, job, node) (holdfast_recovery_node_paused or on (cluster, job) last_over_time(holdfast_recovery_node_paused[1h])) == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: 'Automatic repair{{ with $labels.node }} of {{ . | reReplaceAll "[]@<]" "$0 " }}{{ end }} has been paused for an hour.'
          description: '{{ if $labels.node }}No recovery daemon repairs this node{{ else }}Recovery daemon {{ $labels.instance }} repairs nothing{{ end }} while it is paused. The pause may have been forgotten.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastrecoverybrakeon{{ end }}'
          dashboard_url: *recovery
          incident_url: *incidents

      - alert: HoldfastMaintenanceForgotten
        expr: |
          max by (cluster, job) (holdfast_maintenance) == 1
        for: 4h
        labels:
          severity: warning
        annotations:
          summary: 'The cluster has been in maintenance for 4 hours.'
          description: 'The cluster of job {{ $labels.job }} accepts and assigns no tasks: it has been in maintenance for 4 hours. It may have been forgotten.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastmaintenanceforgotten{{ end }}'
          dashboard_url: &overview '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-overview?var-cluster={{ $labels.cluster | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
          incident_url: *incidents

      - alert: HoldfastSnapshotsFail
        expr: |
          increase(holdfast_snapshot_failures_total[30m]) > 0
            unless on (cluster, node)
          (last_over_time(ALERTS{alertname="HoldfastDiagnosed", kind=~"resource_exhaustion|log_corruption"}[30m]) and on (cluster) cluster:holdfast_monitors_watching)
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} can''t write snapshots.'
          description: '{{ $value | printf "%.0f" }} snapshots of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} have failed within 30 minutes. Its log grows until one succeeds.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastsnapshotsfail{{ end }}'
          dashboard_url: *storage
          incident_url: *incidents

      - alert: HoldfastMemberForgotten
        expr: |
          max by (cluster, job) (holdfast_members{state="forgotten"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'A voter does not answer, and no config names it.'
          description: '{{ $value }} voters of job {{ $labels.job }} neither answer nor are named in a node''s config. Each one weakens the quorum until it is removed.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastmemberforgotten{{ end }}'
          dashboard_url: &raft '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-raft?var-cluster={{ $labels.cluster | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
          incident_url: '{{ with or $externalLabels.cluster_view (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "cluster_view") }}{{ . }}/incidents{{ with printf "holdfast_monitor_open_incident{cluster=%q, cause=''forgotten_voter''}" $labels.cluster | query | sortByLabel "id" }}/{{ first . | label "id" | urlquery }}{{ end }}{{ end }}'

      - alert: HoldfastVersionsDiffer
        expr: |
          count by (cluster, job) (count by (cluster, job, version) (holdfast_build_info and on (cluster, job, instance) holdfast_raft_term)) > 1
        for: 1h
        labels:
          severity: info
        annotations:
          summary: 'Coordinators run different versions.'
          description: '{{ $value }} versions have run in job {{ $labels.job }} for an hour. New behaviour waits until every node runs the newer one.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastversionsdiffer{{ end }}'
          dashboard_url: *overview
          incident_url: *incidents

      - alert: HoldfastLogLinesLost
        expr: |
          increase(holdfast_log_lines_lost_total[15m]) > 0
            unless on (cluster, node)
          (last_over_time(ALERTS{alertname="HoldfastDiagnosed", kind="resource_exhaustion"}[15m]) and on (cluster) cluster:holdfast_monitors_watching)
        labels:
          severity: info
        annotations:
          summary: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} loses log lines.'
          description: '{{ $value | printf "%.0f" }} lines of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} were lost within 15 minutes: its log can''t be written, or not fast enough.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastloglineslost{{ end }}'
          dashboard_url: *node
          incident_url: *incidents

      - alert: HoldfastNodeLabelOverwritten
        expr: |
          count by (cluster, job) (holdfast_raft_term{exported_node!=""} or holdfast_monitor_anomalies{exported_node!=""})
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'Prometheus overwrites the label node in job {{ $labels.job }}.'
          description: 'Alerts name the wrong node, and two failures may become one alert. Set honor_labels: true in that job.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastnodelabeloverwritten{{ end }}'
          dashboard_url: *overview
          incident_url: *incidents

      - alert: HoldfastExportFails
        # A collector that is started again loses a message or two; this is a lasting loss.
        expr: |
          sum by (cluster, job, instance, node, signal) (increase(holdfast_otlp_items_total{outcome=~"failed|dropped"}[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ or $labels.node $labels.instance | reReplaceAll "[]@<]" "$0 " }} can''t export its {{ $labels.signal }}.'
          description: '{{ $value | printf "%.0f" }} items ({{ $labels.signal }}) of {{ or $labels.node $labels.instance | reReplaceAll "[]@<]" "$0 " }} did not reach the OpenTelemetry collector in the last 5 minutes, and it has been so for 10 minutes. They are lost; the cluster itself is not affected.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastexportfails{{ end }}'
          dashboard_url: *node
          incident_url: *incidents
