# promtool test rules alerts/tests/operations.yml
rule_files:
  - ../rules/operations.yml

evaluation_interval: 1m

tests:
  - name: 'HoldfastBackupTooOld: the last one is 27 hours old'
    interval: 1m
    input_series:
      - series: 'holdfast_backup_last_timestamp_seconds{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '3600x3000'
      - series: 'holdfast_backup_last_timestamp_seconds{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '60x3000'
    alert_rule_test:
      - eval_time: 26h
        alertname: HoldfastBackupTooOld
        exp_alerts: []
      - eval_time: 28h
        alertname: HoldfastBackupTooOld
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'coordinator'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'The last backup of job coordinator was sent 27 hours ago; one a day is expected.'
              runbook_url: ''
              summary: 'The last backup is too old.'

  - name: 'HoldfastBackupTooOld: any node may have sent the last one'
    interval: 1m
    input_series:
      - series: 'holdfast_backup_last_timestamp_seconds{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '3600x3000'
      - series: 'holdfast_backup_last_timestamp_seconds{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '36000x3000'
    alert_rule_test:
      - eval_time: 28h
        alertname: HoldfastBackupTooOld
        exp_alerts: []

  - name: 'HoldfastBackupMissing: none for more than a day'
    interval: 1m
    input_series:
      - series: 'holdfast_backup_last_timestamp_seconds{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x3000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '2x3000'
    alert_rule_test:
      - eval_time: 1h
        alertname: HoldfastBackupMissing
        exp_alerts: []
      - eval_time: 26h
        alertname: HoldfastBackupMissing
        exp_alerts: []
      - eval_time: 27h
        alertname: HoldfastBackupMissing
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'coordinator'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'The coordinators of job coordinator have been running for more than 26 hours and have sent no backup.'
              runbook_url: ''
              summary: 'No backup was ever made of this cluster.'

  - name: 'HoldfastBackupMissing: the cluster is new'
    interval: 1m
    input_series:
      - series: 'holdfast_backup_last_timestamp_seconds{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '_x1500 0x500'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '_x1500 2x500'
    alert_rule_test:
      - eval_time: 26h
        alertname: HoldfastBackupMissing
        exp_alerts: []
      - eval_time: 30h
        alertname: HoldfastBackupMissing
        exp_alerts: []

  - name: 'HoldfastCertificateExpires: ten days are left'
    interval: 1m
    input_series:
      - series: 'holdfast_tls_certificate_end_timestamp_seconds{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '864000x60'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastCertificateExpires
        exp_alerts: []
      - eval_time: 20m
        alertname: HoldfastCertificateExpires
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
              description: 'The certificate of node-1 ends in 10.0 days. The node loads a new one without a restart.'
              runbook_url: ''
              summary: 'The certificate of node-1 expires soon.'

  - name: 'HoldfastCertificateExpires: the monitor has one, too'
    interval: 1m
    input_series:
      - series: 'holdfast_tls_certificate_end_timestamp_seconds{cluster="c1", job="monitor", instance="m:8090"}'
        values: '864000x60'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastCertificateExpires
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'm:8090'
              job: 'monitor'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'The certificate of m:8090 ends in 10.0 days. The node loads a new one without a restart.'
              runbook_url: ''
              summary: 'The certificate of m:8090 expires soon.'

  - name: 'HoldfastCertificateExpires: thirty days are left'
    interval: 1m
    input_series:
      - series: 'holdfast_tls_certificate_end_timestamp_seconds{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '2592000x60'
    alert_rule_test:
      - eval_time: 20m
        alertname: HoldfastCertificateExpires
        exp_alerts: []
      - eval_time: 50m
        alertname: HoldfastCertificateExpires
        exp_alerts: []

  - name: 'HoldfastCertificateExpiresNow: two days are left'
    interval: 1m
    input_series:
      - series: 'holdfast_tls_certificate_end_timestamp_seconds{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '172800x60'
    alert_rule_test:
      - eval_time: 1m
        alertname: HoldfastCertificateExpiresNow
        exp_alerts: []
      - eval_time: 10m
        alertname: HoldfastCertificateExpiresNow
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
              description: 'The certificate of node-1 ends in 2.0 days; then no client can connect to it.'
              runbook_url: ''
              summary: 'The certificate of node-1 is about to expire, or has.'

  - name: 'HoldfastCertificateExpiresNow: ten days are left'
    interval: 1m
    input_series:
      - series: 'holdfast_tls_certificate_end_timestamp_seconds{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '864000x60'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastCertificateExpiresNow
        exp_alerts: []
      - eval_time: 50m
        alertname: HoldfastCertificateExpiresNow
        exp_alerts: []

  - name: 'HoldfastRecoveryHalted: the audit refuses'
    interval: 15s
    input_series:
      - series: 'holdfast_recovery_halted{cluster="c1", job="recovery", instance="r:9090"}'
        values: '0x4 1x20'
    alert_rule_test:
      - eval_time: 90s
        alertname: HoldfastRecoveryHalted
        exp_alerts: []
      - eval_time: 4m
        alertname: HoldfastRecoveryHalted
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'r:9090'
              job: 'recovery'
              severity: 'critical'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'Recovery daemon r:9090 has been unable to write its audit or to finish a round for a minute.'
              runbook_url: ''
              summary: 'The recovery daemon has halted, and repairs nothing.'

  - name: 'HoldfastWouldNotStart: two configs stay broken, and one is mended at once'
    interval: 1m
    input_series:
      - series: 'holdfast_monitor_start_blocked{cluster="c1", job="monitor", instance="m:8090", node="node-1"}'
        values: '1x12'
      - series: 'holdfast_monitor_start_blocked{cluster="c1", job="monitor", instance="m:8090", node="node-2"}'
        values: '1x2 0x8'
      - series: 'holdfast_recovery_start_blocked{cluster="c1", job="recovery", instance="r:9090"}'
        values: '1x12'
    alert_rule_test:
      - eval_time: 2m
        alertname: HoldfastWouldNotStart
        exp_alerts: []
      - eval_time: 11m
        alertname: HoldfastWouldNotStart
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              node: 'node-1'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'It keeps running with its old settings, but its config or a file that it needs is broken. Fix that before it restarts.'
              runbook_url: ''
              summary: 'node-1 would not start again.'
          - exp_labels:
              cluster: 'c1'
              instance: 'r:9090'
              job: 'recovery'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'It keeps running with its old settings, but its config or a file that it needs is broken. Fix that before it restarts.'
              runbook_url: ''
              summary: 'Recovery daemon r:9090 would not start again.'

  - name: 'HoldfastRecoveryBrakeOn: it stays on'
    interval: 1m
    input_series:
      - series: 'holdfast_recovery_brake{cluster="c1", job="recovery", instance="r:9090"}'
        values: '1x200'
    alert_rule_test:
      - eval_time: 59m
        alertname: HoldfastRecoveryBrakeOn
        exp_alerts: []
      - eval_time: 61m
        alertname: HoldfastRecoveryBrakeOn
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'r:9090'
              job: 'recovery'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'Recovery daemon r:9090 repairs nothing while it is paused. The pause may have been forgotten.'
              runbook_url: ''
              summary: 'Automatic repair has been paused for an hour.'

  - name: 'HoldfastRecoveryBrakeOn: one node stays paused'
    interval: 1m
    input_series:
      - series: 'holdfast_recovery_node_paused{cluster="c1", job="recovery", instance="r:9090", node="node-1"}'
        values: '0x200'
      - series: 'holdfast_recovery_node_paused{cluster="c1", job="recovery", instance="r:9090", node="node-2"}'
        values: '1x200'
    alert_rule_test:
      - eval_time: 61m
        alertname: HoldfastRecoveryBrakeOn
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'recovery'
              node: 'node-2'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'No recovery daemon repairs this node while it is paused. The pause may have been forgotten.'
              runbook_url: ''
              summary: 'Automatic repair of node-2 has been paused for an hour.'

  - name: 'HoldfastMaintenanceForgotten: it goes on and on'
    interval: 1m
    input_series:
      - series: 'holdfast_maintenance{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '1x400'
    alert_rule_test:
      - eval_time: 3h
        alertname: HoldfastMaintenanceForgotten
        exp_alerts: []
      - eval_time: 5h
        alertname: HoldfastMaintenanceForgotten
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'coordinator'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'The cluster of job coordinator accepts and assigns no tasks: it has been in maintenance for 4 hours. It may have been forgotten.'
              runbook_url: ''
              summary: 'The cluster has been in maintenance for 4 hours.'

  - name: 'HoldfastSnapshotsFail: one failed'
    interval: 15s
    input_series:
      - series: 'holdfast_snapshot_failures_total{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x8 2x40'
    alert_rule_test:
      - eval_time: 105s
        alertname: HoldfastSnapshotsFail
        exp_alerts: []
      - eval_time: 3m
        alertname: HoldfastSnapshotsFail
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
              description: '2 snapshots of node-1 have failed within 30 minutes. Its log grows until one succeeds.'
              runbook_url: ''
              summary: 'node-1 can''t write snapshots.'

  - name: 'HoldfastMemberForgotten: a voter is known to nobody'
    interval: 15s
    input_series:
      - series: 'holdfast_members{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="forgotten"}'
        values: '0x4 1x80'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastMemberForgotten
        exp_alerts: []
      - eval_time: 12m
        alertname: HoldfastMemberForgotten
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'coordinator'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: '1 voters of job coordinator neither answer nor are named in a node''s config. Each one weakens the quorum until it is removed.'
              runbook_url: ''
              summary: 'A voter does not answer, and no config names it.'

  - name: 'HoldfastVersionsDiffer: an upgrade stands still half-way'
    interval: 1m
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '0x2000'
      - series: 'holdfast_build_info{cluster="c1", job="coordinator", instance="a:9090", node="node-1", version="0.1.0"}'
        values: '1x120'
      - series: 'holdfast_build_info{cluster="c1", job="coordinator", instance="b:9090", node="node-2", version="0.2.0"}'
        values: '1x120'
    alert_rule_test:
      - eval_time: 59m
        alertname: HoldfastVersionsDiffer
        exp_alerts: []
      - eval_time: 61m
        alertname: HoldfastVersionsDiffer
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'coordinator'
              severity: 'info'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: '2 versions have run in job coordinator for an hour. New behaviour waits until every node runs the newer one.'
              runbook_url: ''
              summary: 'Coordinators run different versions.'

  - name: 'HoldfastVersionsDiffer: all run the same'
    interval: 1m
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '0x2000'
      - series: 'holdfast_build_info{cluster="c1", job="coordinator", instance="a:9090", node="node-1", version="0.1.0"}'
        values: '1x120'
      - series: 'holdfast_build_info{cluster="c1", job="coordinator", instance="b:9090", node="node-2", version="0.1.0"}'
        values: '1x120'
    alert_rule_test:
      - eval_time: 61m
        alertname: HoldfastVersionsDiffer
        exp_alerts: []

  - name: 'HoldfastLogLinesLost: the log file was full'
    interval: 15s
    input_series:
      - series: 'holdfast_log_lines_lost_total{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x8 12x40'
    alert_rule_test:
      - eval_time: 105s
        alertname: HoldfastLogLinesLost
        exp_alerts: []
      - eval_time: 3m
        alertname: HoldfastLogLinesLost
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'a:9090'
              node: 'node-1'
              job: 'coordinator'
              severity: 'info'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: '12 lines of node-1 were lost within 15 minutes: its log can''t be written, or not fast enough.'
              runbook_url: ''
              summary: 'node-1 loses log lines.'

  - name: 'HoldfastExportFails: the collector is gone'
    interval: 15s
    input_series:
      - series: 'holdfast_otlp_items_total{cluster="c1", job="monitor", instance="m:8090", signal="traces", outcome="sent"}'
        values: '100x120'
      - series: 'holdfast_otlp_items_total{cluster="c1", job="monitor", instance="m:8090", signal="traces", outcome="failed"}'
        values: '0+4x120'
      - series: 'holdfast_otlp_items_total{cluster="c1", job="monitor", instance="m:8090", signal="traces", outcome="dropped"}'
        values: '0x120'
    alert_rule_test:
      - eval_time: 9m
        alertname: HoldfastExportFails
        exp_alerts: []
      - eval_time: 20m
        alertname: HoldfastExportFails
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'm:8090'
              job: 'monitor'
              severity: 'warning'
              signal: 'traces'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: '80 items (traces) of m:8090 did not reach the OpenTelemetry collector in the last 5 minutes, and it has been so for 10 minutes. They are lost; the cluster itself is not affected.'
              runbook_url: ''
              summary: 'm:8090 can''t export its traces.'

  - name: 'HoldfastExportFails: the collector was started again, and nothing is exported elsewhere'
    interval: 15s
    input_series:
      - series: 'holdfast_otlp_items_total{cluster="c1", job="coordinator", instance="a:9090", node="node-1", signal="logs", outcome="failed"}'
        values: '0x8 300x120'
      - series: 'holdfast_otlp_items_total{cluster="c1", job="coordinator", instance="b:9090", node="node-2", signal="logs", outcome="failed"}'
        values: '0x128'
      - series: 'holdfast_otlp_items_total{cluster="c1", job="coordinator", instance="c:9090", node="node-3", signal="logs", outcome="sent"}'
        values: '0+100x120'
    alert_rule_test:
      - eval_time: 5m
        alertname: HoldfastExportFails
        exp_alerts: []
      - eval_time: 15m
        alertname: HoldfastExportFails
        exp_alerts: []

  - name: 'HoldfastNodeLabelOverwritten: one job puts the machine in the label node'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="pods", instance="a:9090", node="machine-7", exported_node="node-1"}'
        values: '1x48'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '1x48'
    alert_rule_test:
      - eval_time: 1m
        alertname: HoldfastNodeLabelOverwritten
        exp_alerts: []
      - eval_time: 11m
        alertname: HoldfastNodeLabelOverwritten
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'pods'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'Alerts name the wrong node, and two failures may become one alert. Set honor_labels: true in that job.'
              runbook_url: ''
              summary: 'Prometheus overwrites the label node in job pods.'

  - name: 'HoldfastRecoveryHalted: the daemon returns healthy at a new address'
    interval: 1m
    input_series:
      - series: 'holdfast_recovery_halted{cluster="c1", job="recovery", instance="r:8070"}'
        values: '1x4 stale'
      - series: 'holdfast_recovery_halted{cluster="c1", job="recovery", instance="s:8070"}'
        values: '_x7 0x4'
    promql_expr_test:
      - eval_time: 6m
        expr: 'count by (alertname) (ALERTS{alertname="HoldfastRecoveryHalted", alertstate="firing"})'
        exp_samples:
          - {labels: '{alertname="HoldfastRecoveryHalted"}', value: 1}
      - eval_time: 8m
        expr: 'count by (alertname) (ALERTS{alertname="HoldfastRecoveryHalted", alertstate="firing"})'
        exp_samples: []
