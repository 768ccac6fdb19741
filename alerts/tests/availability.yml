# promtool test rules alerts/tests/availability.yml
rule_files:
  - ../rules/availability.yml

evaluation_interval: 5s

tests:
  - name: 'HoldfastNoLeader: nobody knows a leader'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="c:9090", node="node-3"}'
        values: '0x2000'
      - series: 'holdfast_raft_has_leader{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '1x4 0x20'
      - series: 'holdfast_raft_has_leader{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '1x4 0x20'
      - series: 'holdfast_raft_has_leader{cluster="c1", job="coordinator", instance="c:9090", node="node-3"}'
        values: '1x4 0x20'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1x24'
      - series: 'up{cluster="c1", job="coordinator", instance="b:9090"}'
        values: '1x24'
      - series: 'up{cluster="c1", job="coordinator", instance="c:9090"}'
        values: '1x24'
      - series: 'holdfast_raft_role{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="uninitialised"}'
        values: '0x24'
      - series: 'holdfast_raft_role{cluster="c1", job="coordinator", instance="b:9090", node="node-2", state="uninitialised"}'
        values: '0x24'
      - series: 'holdfast_raft_role{cluster="c1", job="coordinator", instance="c:9090", node="node-3", state="uninitialised"}'
        values: '0x24'
    alert_rule_test:
      - eval_time: 75s
        alertname: HoldfastNoLeader
        exp_alerts: []
      - eval_time: 3m
        alertname: HoldfastNoLeader
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'coordinator'
              severity: 'critical'
              wakes: 'recovery'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: |-
                Impact    No task is accepted or assigned. Running tasks continue, and their results wait at the workers.
                Evidence  For more than a minute no coordinator of job coordinator has known a leader.
                Repair    No recovery daemon answers Prometheus.
                Do this   Start the missing nodes with their old data directories. If all are running, run `holdfast doctor`.
              runbook_url: ''
              summary: 'The cluster has no leader; no task is accepted or assigned.'

  - name: 'HoldfastNoLeader: no node answers at all'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="c:9090", node="node-3"}'
        values: '0x2000'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1x4 0x20'
      - series: 'up{cluster="c1", job="coordinator", instance="b:9090"}'
        values: '1x4 0x20'
      - series: 'up{cluster="c1", job="coordinator", instance="c:9090"}'
        values: '1x4 0x20'
    alert_rule_test:
      - eval_time: 75s
        alertname: HoldfastNoLeader
        exp_alerts: []
      - eval_time: 3m
        alertname: HoldfastNoLeader
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'coordinator'
              severity: 'critical'
              wakes: 'recovery'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: |-
                Impact    No task is accepted or assigned. Running tasks continue, and their results wait at the workers.
                Evidence  For more than a minute no coordinator of job coordinator has known a leader. Coordinators that do not answer: 3.
                Repair    No recovery daemon answers Prometheus.
                Do this   Start the missing nodes with their old data directories. If all are running, run `holdfast doctor`.
              runbook_url: ''
              summary: 'The cluster has no leader; no task is accepted or assigned.'

  - name: 'HoldfastNoLeader: one node that lost sight of the leader is not the cluster'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '0x2000'
      - series: 'holdfast_raft_has_leader{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x24'
      - series: 'holdfast_raft_has_leader{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '1x24'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1x24'
      - series: 'up{cluster="c1", job="coordinator", instance="b:9090"}'
        values: '1x24'
    alert_rule_test:
      - eval_time: 2m
        alertname: HoldfastNoLeader
        exp_alerts: []
      - eval_time: 5m
        alertname: HoldfastNoLeader
        exp_alerts: []

  - name: 'HoldfastNoLeader: a cluster that was not founded has its own alert'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="c:9090", node="node-3"}'
        values: '0x2000'
      - series: 'holdfast_raft_has_leader{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x60'
      - series: 'holdfast_raft_has_leader{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '0x60'
      - series: 'holdfast_raft_has_leader{cluster="c1", job="coordinator", instance="c:9090", node="node-3"}'
        values: '0x60'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1x60'
      - series: 'up{cluster="c1", job="coordinator", instance="b:9090"}'
        values: '1x60'
      - series: 'up{cluster="c1", job="coordinator", instance="c:9090"}'
        values: '1x60'
      - series: 'holdfast_raft_role{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="uninitialised"}'
        values: '1x60'
      - series: 'holdfast_raft_role{cluster="c1", job="coordinator", instance="b:9090", node="node-2", state="uninitialised"}'
        values: '1x60'
      - series: 'holdfast_raft_role{cluster="c1", job="coordinator", instance="c:9090", node="node-3", state="uninitialised"}'
        values: '1x60'
    alert_rule_test:
      - eval_time: 5m
        alertname: HoldfastNoLeader
        exp_alerts: []
      - eval_time: 14m
        alertname: HoldfastNoLeader
        exp_alerts: []

  - name: 'HoldfastInsufficientMembers: two of three are gone'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="c:9090", node="node-3"}'
        values: '0x2000'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1x60'
      - series: 'up{cluster="c1", job="coordinator", instance="b:9090"}'
        values: '1x4 0x56'
      - series: 'up{cluster="c1", job="coordinator", instance="c:9090"}'
        values: '1x4 0x56'
    alert_rule_test:
      - eval_time: 2m
        alertname: HoldfastInsufficientMembers
        exp_alerts: []
      - eval_time: 5m
        alertname: HoldfastInsufficientMembers
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'coordinator'
              severity: 'critical'
              wakes: 'recovery'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'Voters of job coordinator that answer: 1, fewer than a majority. The cluster can neither accept nor assign tasks until a majority runs with its old data.'
              runbook_url: ''
              summary: 'No task is accepted: too few coordinators answer for a quorum.'

  - name: 'HoldfastInsufficientMembers: one of three is gone'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="c:9090", node="node-3"}'
        values: '0x2000'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1x60'
      - series: 'up{cluster="c1", job="coordinator", instance="b:9090"}'
        values: '1x60'
      - series: 'up{cluster="c1", job="coordinator", instance="c:9090"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastInsufficientMembers
        exp_alerts: []

  - name: 'HoldfastInsufficientMembers: two of five are gone, then three'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="c:9090", node="node-3"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="d:9090", node="node-4"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="e:9090", node="node-5"}'
        values: '0x2000'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1x100'
      - series: 'up{cluster="c1", job="coordinator", instance="b:9090"}'
        values: '1x100'
      - series: 'up{cluster="c1", job="coordinator", instance="c:9090"}'
        values: '1x60 0x40'
      - series: 'up{cluster="c1", job="coordinator", instance="d:9090"}'
        values: '0x100'
      - series: 'up{cluster="c1", job="coordinator", instance="e:9090"}'
        values: '0x100'
    alert_rule_test:
      - eval_time: 14m
        alertname: HoldfastInsufficientMembers
        exp_alerts: []
      - eval_time: 20m
        alertname: HoldfastInsufficientMembers
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'coordinator'
              severity: 'critical'
              wakes: 'recovery'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'Voters of job coordinator that answer: 2, fewer than a majority. The cluster can neither accept nor assign tasks until a majority runs with its old data.'
              runbook_url: ''
              summary: 'No task is accepted: too few coordinators answer for a quorum.'

  - name: 'HoldfastCrashLoop: one dies every 45 s, another dies once and is then restarted on purpose'
    interval: 15s
    input_series:
      - series: 'holdfast_monitor_incident_start_timestamp_seconds{cluster="c1", job="monitor", kind="process_crash", node="node-2", id="2"}'
        values: '_x9 135x9 stale'
      - series: 'holdfast_monitor_incident_start_timestamp_seconds{cluster="c1", job="monitor", kind="process_crash", node="node-1", id="3"}'
        values: '_x12 180x8 stale'
      - series: 'holdfast_uptime_seconds{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '900+15x8 4 19 34 4 19 34 4 19 34 4+15x60'
      - series: 'holdfast_uptime_seconds{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '900+15x8 4 19 34 4 19 34 4 19 34 4+15x60'
      - series: 'holdfast_monitor_incident_start_timestamp_seconds{cluster="c1", job="monitor", kind="process_crash", node="node-1", id="1"}'
        values: '_x9 135x17 stale'
      - series: 'holdfast_monitor_detection_delay_seconds_count{cluster="c1", job="monitor", instance="m:9090", kind="process_crash"}'
        values: '0x8 1x3 2x3 3x3 4x60'
      - series: 'holdfast_uptime_seconds{cluster="c2", job="coordinator", instance="c:9090", node="node-3"}'
        values: '900+15x8 4 19 34 4 19 34 4 19 34 4+15x60'
    alert_rule_test:
      - eval_time: 3m
        alertname: HoldfastCrashLoop
        exp_alerts: []
      - eval_time: 5m
        alertname: HoldfastCrashLoop
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'a:9090'
              job: 'coordinator'
              node: 'node-1'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'node-1 was restarted 4 times within the last hour. It serves for a while after each crash; the end of its log says why it ended.'
              runbook_url: ''
              summary: 'Coordinator node-1 keeps crashing.'
      - eval_time: 16m
        alertname: HoldfastCrashLoop
        exp_alerts: []

  - name: 'HoldfastCrashLoop: Prometheus restarts after one crash, so the incident gets no stale marker'
    interval: 15s
    input_series:
      - series: 'holdfast_monitor_incident_start_timestamp_seconds{cluster="c1", job="monitor", kind="process_crash", node="node-1", id="1"}'
        values: '_x9 135x8'
      - series: 'holdfast_uptime_seconds{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '900+15x8 4 19 34 4 19 34 4+15x30'
      - series: 'holdfast_monitor_detection_delay_seconds_count{cluster="c1", job="monitor", instance="m:9090", kind="process_crash"}'
        values: '0x8 1x36'
    alert_rule_test:
      - eval_time: 9m
        alertname: HoldfastCrashLoop
        exp_alerts: []

  - name: 'HoldfastCrashLoop: two monitors see one crash with a slow repair, and two planned restarts follow'
    interval: 15s
    input_series:
      - series: 'holdfast_monitor_incident_start_timestamp_seconds{cluster="c1", job="monitor", kind="process_crash", node="node-1", id="1"}'
        values: '_x9 135x17 stale'
      - series: 'holdfast_uptime_seconds{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '900+15x8 _x8 4 19 34 4 19 34 4+15x30'
      - series: 'holdfast_monitor_detection_delay_seconds_count{cluster="c1", job="monitor", instance="m:9090", kind="process_crash"}'
        values: '0x8 1x44'
      - series: 'holdfast_monitor_detection_delay_seconds_count{cluster="c1", job="monitor", instance="n:9090", kind="process_crash"}'
        values: '0x8 1x44'
    alert_rule_test:
      - eval_time: 9m
        alertname: HoldfastCrashLoop
        exp_alerts: []

  - name: 'HoldfastCrashLoop: a crash of another node does not count'
    interval: 15s
    input_series:
      - series: 'holdfast_monitor_incident_start_timestamp_seconds{cluster="c1", job="monitor", kind="process_crash", node="node-1", id="1"}'
        values: '_x9 135x17 stale'
      - series: 'holdfast_monitor_incident_start_timestamp_seconds{cluster="c1", job="monitor", kind="process_crash", node="node-2", id="2"}'
        values: '_x20 300x8 stale'
      - series: 'holdfast_uptime_seconds{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '900+15x8 _x8 4 19 34 4 19 34 4+15x30'
      - series: 'holdfast_monitor_detection_delay_seconds_count{cluster="c1", job="monitor", instance="m:9090", kind="process_crash"}'
        values: '0x8 1x11 2x33'
    alert_rule_test:
      - eval_time: 9m
        alertname: HoldfastCrashLoop
        exp_alerts: []

  - name: 'HoldfastCrashLoop: a node counts its own crashes, and the incident of the monitor is no second alert'
    interval: 15s
    input_series:
      - series: 'holdfast_repeated_crashes{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x4 4x4 stale _x2 5x20 0x20'
      - series: 'holdfast_repeated_crashes{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '0x55'
      - series: 'holdfast_monitor_anomalies{cluster="c1", job="monitor", kind="bad_report", node="node-1", severity="warning"}'
        values: '0x4 1x28 0x20'
      - series: 'holdfast_monitor_incident{cluster="c1", job="monitor", kind="bad_report", node="node-1", cause="keeps_crashing"}'
        values: '_x5 1x28 stale'
    promql_expr_test:
      - expr: count by (alertname, node) (ALERTS{alertname=~"HoldfastCrashLoop|HoldfastBadReport", alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - labels: '{alertname="HoldfastCrashLoop", node="node-1"}'
            value: 1
      - expr: ALERTS{alertname=~"HoldfastCrashLoop|HoldfastBadReport"}
        eval_time: 12m
        exp_samples: []

  - name: 'HoldfastCrashLoop: crashes seconds apart are one finding'
    interval: 15s
    input_series:
      - series: 'holdfast_monitor_incident_start_timestamp_seconds{cluster="c1", job="monitor", kind="process_crash", node="node-1", id="1"}'
        values: '_x9 135x30'
      - series: 'holdfast_uptime_seconds{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '900+15x8 2 3 1 2 3 1 2 3 1 2 3 1 2 3 1 2 3 1 2 3'
      - series: 'holdfast_monitor_detection_delay_seconds_count{cluster="c1", job="monitor", instance="m:9090", kind="process_crash"}'
        values: '0x8 1x30'
    promql_expr_test:
      - expr: count by (node) (ALERTS{alertname="HoldfastCrashLoop", alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - labels: '{node="node-1"}'
            value: 1

  - name: 'HoldfastScrapesFail: the token of Prometheus expires; another cluster is stopped in maintenance'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '1x8 stale'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1x8 0x40'
      - series: 'holdfast_monitor_service{cluster="c1", job="monitor", state="serving"}'
        values: '1x48'
      - series: 'holdfast_raft_term{cluster="c2", job="coordinator", instance="a:9090", node="node-1"}'
        values: '1x8 stale'
      - series: 'up{cluster="c2", job="coordinator", instance="a:9090"}'
        values: '1x8 0x40'
      - series: 'holdfast_monitor_service{cluster="c2", job="monitor", state="maintenance"}'
        values: '1x48'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastNoLeader
        exp_alerts: []
      - eval_time: 10m
        alertname: HoldfastInsufficientMembers
        exp_alerts: []
      - eval_time: 10m
        alertname: HoldfastMembersDown
        exp_alerts: []
      - eval_time: 10m
        alertname: HoldfastScrapesFail
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'coordinator'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'For 2 minutes every scrape of job coordinator has failed, while the monitor sees tasks accepted. Check the job''s token, scheme and certificates; the Targets page of Prometheus has the error.'
              runbook_url: ''
              summary: 'Prometheus can''t read any coordinator, but the cluster serves.'
      - eval_time: 3m
        alertname: HoldfastScrapesFail
        exp_alerts: []

  - name: 'HoldfastMembersDown: one stays away'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '0x2000'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1x80'
      - series: 'up{cluster="c1", job="coordinator", instance="b:9090"}'
        values: '1x40 0x56'
    alert_rule_test:
      - eval_time: 12m
        alertname: HoldfastMembersDown
        exp_alerts: []
      - eval_time: 14m
        alertname: HoldfastMembersDown
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'b:9090'
              job: 'coordinator'
              severity: 'warning'
              wakes: 'recovery'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'b:9090 of job coordinator has not answered for most of the last 5 minutes. A cluster of three survives the loss of one, one of five the loss of two.'
              runbook_url: ''
              summary: 'Coordinator b:9090 is down or flapping.'

  - name: 'HoldfastMembersDown: not for a restart, but in spite of a dead monitor''s last word'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '0x2000'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1x80'
      - series: 'up{cluster="c1", job="coordinator", instance="b:9090"}'
        values: '1x40 0x6 1x60'
      - series: 'holdfast_raft_term{cluster="c2", job="coordinator", instance="d:9090", node="node-4"}'
        values: '0x2000'
      - series: 'up{cluster="c2", job="coordinator", instance="d:9090"}'
        values: '1x20 0x200'
      - series: 'holdfast_raft_term{cluster="c2", job="coordinator", instance="e:9090", node="node-5"}'
        values: '0x2000'
      - series: 'up{cluster="c2", job="coordinator", instance="e:9090"}'
        values: '1x200'
      - series: 'ALERTS{alertname="HoldfastProcessCrash", alertstate="firing", cluster="c2", node="node-4", severity="warning"}'
        values: '_x22 1x58 stale'
    alert_rule_test:
      - eval_time: 12m
        alertname: HoldfastMembersDown
        exp_alerts:
          - exp_labels:
              cluster: 'c2'
              instance: 'd:9090'
              job: 'coordinator'
              severity: 'warning'
              wakes: 'recovery'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'd:9090 of job coordinator has not answered for most of the last 5 minutes. A cluster of three survives the loss of one, one of five the loss of two.'
              runbook_url: ''
              summary: 'Coordinator d:9090 is down or flapping.'

  - name: 'HoldfastTargetsMissing: there is no target'
    interval: 15s
    input_series:
      - series: 'holdfast_monitor_round_late_seconds{cluster="c1", job="monitor", instance="m:9090"}'
        values: '0x2000'
      - series: 'up{cluster="c1", job="monitor", instance="m:9090"}'
        values: '1x60'
    alert_rule_test:
      - eval_time: 2m
        alertname: HoldfastTargetsMissing
        exp_alerts: []
      - eval_time: 6m
        alertname: HoldfastTargetsMissing
        exp_alerts:
          - exp_labels:
              severity: 'critical'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'For more than 2 minutes no target has been a coordinator: the scrape config or the discovery is wrong, and no other alert can fire.'
              runbook_url: ''
              summary: 'Prometheus watches no coordinator.'

  - name: 'HoldfastTargetsMissing: a target that is down is a target'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x2000'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastTargetsMissing
        exp_alerts: []

  - name: 'HoldfastNotFounded: all wait for each other'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_role{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="uninitialised"}'
        values: '1x80'
      - series: 'holdfast_raft_role{cluster="c1", job="coordinator", instance="b:9090", node="node-2", state="uninitialised"}'
        values: '1x80'
      - series: 'holdfast_raft_role{cluster="c1", job="coordinator", instance="c:9090", node="node-3", state="uninitialised"}'
        values: '1x80'
    alert_rule_test:
      - eval_time: 9m
        alertname: HoldfastNotFounded
        exp_alerts: []
      - eval_time: 11m
        alertname: HoldfastNotFounded
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'coordinator'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'For 10 minutes every coordinator of job coordinator that answers has been waiting for the others. A cluster is founded once all configured nodes answer with the same list.'
              runbook_url: ''
              summary: 'The cluster has not been founded.'

  - name: 'HoldfastNotFounded: one that waits is none of the cluster yet'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_role{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="uninitialised"}'
        values: '1x80'
      - series: 'holdfast_raft_role{cluster="c1", job="coordinator", instance="b:9090", node="node-2", state="uninitialised"}'
        values: '0x80'
    alert_rule_test:
      - eval_time: 15m
        alertname: HoldfastNotFounded
        exp_alerts: []

  - name: 'HoldfastNodeNotServing: a node is failed'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_role{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="failed"}'
        values: '0x4 1x56'
    alert_rule_test:
      - eval_time: 90s
        alertname: HoldfastNodeNotServing
        exp_alerts: []
      - eval_time: 3m
        alertname: HoldfastNodeNotServing
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'a:9090'
              node: 'node-1'
              job: 'coordinator'
              severity: 'warning'
              state: 'failed'
              wakes: 'recovery'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'node-1 of job coordinator has been in role failed for more than a minute. The process runs; role_detail in its status says why.'
              runbook_url: ''
              summary: 'Coordinator node-1 does not take part in the cluster: it is failed.'

  - name: 'HoldfastNodeNotServing: a node is suspect'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_role{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="suspect"}'
        values: '0x4 1x56'
    alert_rule_test:
      - eval_time: 90s
        alertname: HoldfastNodeNotServing
        exp_alerts: []
      - eval_time: 3m
        alertname: HoldfastNodeNotServing
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'a:9090'
              node: 'node-1'
              job: 'coordinator'
              severity: 'warning'
              state: 'suspect'
              wakes: 'recovery'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'node-1 of job coordinator has been in role suspect for more than a minute. The process runs; role_detail in its status says why.'
              runbook_url: ''
              summary: 'Coordinator node-1 does not take part in the cluster: it is suspect.'

  - name: 'HoldfastTooManyLeaderChanges: leadership flaps'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_leader_changes_total{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '1x20 1+1x20 21x80'
      - series: 'holdfast_raft_elections_total{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '1x20 1+1x10 11x90'
      - series: 'holdfast_raft_elections_total{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '0x30 0+1x10 10x80'
    alert_rule_test:
      - eval_time: 4m
        alertname: HoldfastTooManyLeaderChanges
        exp_alerts: []
      - eval_time: 9m
        alertname: HoldfastTooManyLeaderChanges
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'coordinator'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: '15 leader changes were seen by one coordinator of job coordinator within 15 minutes, and as many elections. Each one holds up writes for a moment; late heartbeats, slow disks and timers that are too short are the usual causes.'
              runbook_url: ''
              summary: 'The leader changes too often.'

  - name: 'HoldfastTooManyLeaderChanges: leadership was handed over as often as somebody asked'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_leader_changes_total{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '1x20 1+1x20 21x80'
      - series: 'holdfast_raft_elections_total{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '1x120'
    alert_rule_test:
      - eval_time: 9m
        alertname: HoldfastTooManyLeaderChanges
        exp_alerts: []

  - name: 'HoldfastTooManyLeaderChanges: a rolling restart of three moves it three times at most'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_leader_changes_total{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '1x40 2x4 3x4 4x80'
      - series: 'holdfast_raft_leader_changes_total{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '1x40 0x1 1x4 2x80'
    alert_rule_test:
      - eval_time: 12m
        alertname: HoldfastTooManyLeaderChanges
        exp_alerts: []
      - eval_time: 15m
        alertname: HoldfastTooManyLeaderChanges
        exp_alerts: []
      - eval_time: 20m
        alertname: HoldfastTooManyLeaderChanges
        exp_alerts: []

  - name: 'HoldfastMonitorGone: it stops responding'
    interval: 15s
    input_series:
      - series: 'holdfast_monitor_round_late_seconds{cluster="c1", job="monitor", instance="m:9090"}'
        values: '0x2000'
      - series: 'up{cluster="c1", job="monitor", instance="m:9090"}'
        values: '1x4 0x40'
    alert_rule_test:
      - eval_time: 2m
        alertname: HoldfastMonitorGone
        exp_alerts: []
      - eval_time: 4m
        alertname: HoldfastMonitorGone
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'monitor'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'No monitor has answered for 2 minutes. The cluster may be healthy, but it is not being watched.'
              runbook_url: ''
              summary: 'The monitor does not answer; anomalies are not seen.'

  - name: 'HoldfastMonitorGone: it was never there'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x2000'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1x40'
    alert_rule_test:
      - eval_time: 1m
        alertname: HoldfastMonitorGone
        exp_alerts: []
      - eval_time: 4m
        alertname: HoldfastMonitorGone
        exp_alerts:
          - exp_labels:
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'No monitor has answered for 2 minutes. The cluster may be healthy, but it is not being watched.'
              runbook_url: ''
              summary: 'The monitor does not answer; anomalies are not seen.'

  - name: 'HoldfastMonitorStalled: its rounds stand still'
    interval: 15s
    input_series:
      - series: 'holdfast_monitor_round_duration_seconds_count{cluster="c1", job="monitor", instance="m:9090"}'
        values: '0+15x20 300x60'
    alert_rule_test:
      - eval_time: 5m
        alertname: HoldfastMonitorStalled
        exp_alerts: []
      - eval_time: 14m
        alertname: HoldfastMonitorStalled
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'm:9090'
              job: 'monitor'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'Monitor m:9090 has finished no round for 3 minutes; what it shows is old.'
              runbook_url: ''
              summary: 'The monitor answers, but no longer looks at the cluster.'

  - name: 'HoldfastRecoveryGone: it stops responding'
    interval: 15s
    input_series:
      - series: 'holdfast_recovery_brake{cluster="c1", job="recovery", instance="m:9090"}'
        values: '0x2000'
      - series: 'up{cluster="c1", job="recovery", instance="m:9090"}'
        values: '1x4 0x40'
    alert_rule_test:
      - eval_time: 2m
        alertname: HoldfastRecoveryGone
        exp_alerts: []
      - eval_time: 4m
        alertname: HoldfastRecoveryGone
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'recovery'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'No recovery daemon has answered for 2 minutes. The cluster may be healthy, but faults are not repaired automatically.'
              runbook_url: ''
              summary: 'The recovery daemon does not answer; nothing is repaired.'

  - name: 'HoldfastRecoveryGone: a dead monitor lists no daemon, and only its own alert fires'
    interval: 15s
    input_series:
      - series: 'holdfast_recovery_brake{cluster="c1", job="recovery", instance="a:8070"}'
        values: '0x4 stale'
      - series: 'up{cluster="c1", job="recovery", instance="a:8070"}'
        values: '1x4 stale'
      - series: 'holdfast_monitor_round_late_seconds{cluster="c1", job="monitor", instance="m:8090"}'
        values: '0x4 stale'
      - series: 'up{cluster="c1", job="monitor", instance="m:8090"}'
        values: '1x4 0x40'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertname=~".*Gone", alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - labels: '{alertname="HoldfastMonitorGone"}'
            value: 1

  - name: 'HoldfastRecoveryGone: a cluster can do without one'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x2000'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1x40'
    alert_rule_test:
      - eval_time: 4m
        alertname: HoldfastRecoveryGone
        exp_alerts: []

  - name: 'HoldfastRecoveryStalled: its rounds stand still'
    interval: 15s
    input_series:
      - series: 'holdfast_recovery_round_duration_seconds_count{cluster="c1", job="recovery", instance="m:9090"}'
        values: '0+15x20 300x60'
    alert_rule_test:
      - eval_time: 5m
        alertname: HoldfastRecoveryStalled
        exp_alerts: []
      - eval_time: 14m
        alertname: HoldfastRecoveryStalled
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              instance: 'm:9090'
              job: 'recovery'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'Recovery daemon m:9090 has finished no round for 7 minutes; nothing is repaired.'
              runbook_url: ''
              summary: 'The recovery daemon answers, but no longer looks at the cluster.'

  - name: 'HoldfastDrill: one alert of each severity while the nodes announce a page drill'
    interval: 15s
    input_series:
      - series: 'holdfast_page_drill{cluster="c1", drill="5e1f", node="node-1"}'
        values: '1 1 stale'
      - series: 'holdfast_page_drill{cluster="c1", drill="5e1f", node="node-2"}'
        values: '1 1 stale'
    alert_rule_test:
      - eval_time: 15s
        alertname: HoldfastDrill
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              drill: '5e1f'
              instance: 'drill-critical'
              severity: 'critical'
              via: 'prometheus'
              wakes: 'recovery'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'Nothing is wrong: an operator runs drill 5e1f to check that alerts arrive.'
              runbook_url: ''
              summary: 'DRILL: a test alert from Prometheus.'
          - exp_labels:
              cluster: 'c1'
              drill: '5e1f'
              instance: 'drill-warning'
              severity: 'warning'
              via: 'prometheus'
              wakes: 'recovery'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'Nothing is wrong: an operator runs drill 5e1f to check that alerts arrive.'
              runbook_url: ''
              summary: 'DRILL: a test alert from Prometheus.'
      - eval_time: 1m
        alertname: HoldfastDrill
        exp_alerts: []

  - name: 'HoldfastWatchdog: it always fires'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x2000'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1x4'
    alert_rule_test:
      - eval_time: 15s
        alertname: HoldfastWatchdog
        exp_alerts:
          - exp_labels:
              severity: 'none'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'This alert always fires. It goes to an outside service that alerts an operator when it stops arriving: then no other alert would arrive either.'
              runbook_url: ''
              summary: 'Prometheus and Alertmanager work.'
              evaluated_at: '15'
      - eval_time: 45s
        alertname: HoldfastWatchdog
        exp_alerts:
          - exp_labels:
              severity: 'none'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'This alert always fires. It goes to an outside service that alerts an operator when it stops arriving: then no other alert would arrive either.'
              runbook_url: ''
              summary: 'Prometheus and Alertmanager work.'
              evaluated_at: '45'

  - name: 'HoldfastMonitorGone, HoldfastTargetsMissing: one cluster is well, the other is no longer scraped'
    interval: 15s
    input_series:
      - series: 'holdfast_monitor_round_late_seconds{cluster="c1", job="monitor", instance="m:9090"}'
        values: '0x2000'
      - series: 'holdfast_monitor_round_late_seconds{cluster="c2", job="monitor", instance="n:9090"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x2000'
      - series: 'holdfast_raft_term{cluster="c2", job="coordinator", instance="b:9090", node="node-2"}'
        values: '0x2000'
      - series: 'up{cluster="c1", job="monitor", instance="m:9090"}'
        values: '1x100'
      - series: 'up{cluster="c2", job="monitor", instance="n:9090"}'
        values: '1x4 stale _x100'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1x100'
      - series: 'up{cluster="c2", job="coordinator", instance="b:9090"}'
        values: '1x4 stale _x100'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastMonitorGone
        exp_alerts:
          - exp_labels:
              cluster: 'c2'
              job: 'monitor'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'No monitor has answered for 2 minutes. The cluster may be healthy, but it is not being watched.'
              runbook_url: ''
              summary: 'The monitor does not answer; anomalies are not seen.'
      - eval_time: 10m
        alertname: HoldfastTargetsMissing
        exp_alerts:
          - exp_labels:
              cluster: 'c2'
              job: 'coordinator'
              severity: 'critical'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'For more than 2 minutes no target has been a coordinator: the scrape config or the discovery is wrong, and no other alert can fire.'
              runbook_url: ''
              summary: 'Prometheus watches no coordinator.'

  - name: 'Targets of others in the same job are none of ours'
    interval: 15s
    input_series:
      - series: 'up{job="kubernetes-pods", instance="a:9090"}'
        values: '1x60'
      - series: 'holdfast_raft_term{job="kubernetes-pods", instance="a:9090", node="node-1"}'
        values: '1x60'
      - series: 'up{job="kubernetes-pods", instance="shop:80"}'
        values: '0x60'
      - series: 'up{job="kubernetes-pods", instance="blog:80"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastMembersDown
        exp_alerts: []
      - eval_time: 10m
        alertname: HoldfastInsufficientMembers
        exp_alerts: []
      - eval_time: 10m
        alertname: HoldfastTargetsMissing
        exp_alerts: []

  - name: 'A failed member is removed and stopped, but still scraped; later a real member stops'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '1x100'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1x100'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="b:9090", node="node-2"}'
        values: '1x100'
      - series: 'up{cluster="c1", job="coordinator", instance="b:9090"}'
        values: '1x100'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="c:9090", node="node-3"}'
        values: '1x60 stale'
      - series: 'up{cluster="c1", job="coordinator", instance="c:9090"}'
        values: '1x60 0x40'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="d:9090", node="node-4"}'
        values: '1x8 stale'
      - series: 'up{cluster="c1", job="coordinator", instance="d:9090"}'
        values: '1x8 0x92'
      - series: 'holdfast_raft_role{cluster="c1", job="coordinator", instance="d:9090", node="node-4", state="failed"}'
        values: '1x8 stale'
      - series: 'holdfast_members{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="voter"}'
        values: '4x7 3x92'
      - series: 'holdfast_peer_reachable{cluster="c1", job="coordinator", instance="a:9090", node="node-1", peer="node-2"}'
        values: '1x100'
      - series: 'holdfast_peer_reachable{cluster="c1", job="coordinator", instance="a:9090", node="node-1", peer="node-3"}'
        values: '1x60 0x40'
      - series: 'holdfast_peer_reachable{cluster="c1", job="coordinator", instance="a:9090", node="node-1", peer="node-4"}'
        values: '1x7 stale'
    promql_expr_test:
      - eval_time: 14m
        expr: 'count by (alertname) (ALERTS{alertname=~"Holdfast(MembersDown|InsufficientMembers|NoLeader|NodeNotServing)", alertstate="firing"})'
        exp_samples: []
      - eval_time: 24m
        expr: 'count by (alertname, instance) (ALERTS{alertname=~"Holdfast(MembersDown|InsufficientMembers|NoLeader|NodeNotServing)", alertstate="firing"})'
        exp_samples:
          - {labels: '{alertname="HoldfastMembersDown", instance="c:9090"}', value: 1}

  - name: 'HoldfastInsufficientMembers: Prometheus reaches one node of three, which has a leader'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '1x40'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1x40'
      - series: 'holdfast_members{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="voter"}'
        values: '3x40'
      - series: 'holdfast_raft_has_leader{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '1x40'
    promql_expr_test:
      - eval_time: 9m
        expr: 'count by (alertname) (ALERTS{alertname=~"Holdfast(MembersDown|InsufficientMembers|NoLeader|NodeNotServing)", alertstate="firing"})'
        exp_samples: []

  - name: 'HoldfastInsufficientMembers: a learner is no voter, and a voter counts though its target has vanished'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '1x40'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1x40'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="d:9090", node="node-4"}'
        values: '1x40'
      - series: 'up{cluster="c1", job="coordinator", instance="d:9090"}'
        values: '1x40'
      - series: 'holdfast_members{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="voter"}'
        values: '3x40'
      - series: 'holdfast_raft_role{cluster="c1", job="coordinator", instance="d:9090", node="node-4", state="learner"}'
        values: '1x40'
    promql_expr_test:
      - eval_time: 9m
        expr: 'count by (alertname) (ALERTS{alertname=~"Holdfast(MembersDown|InsufficientMembers|NoLeader|NodeNotServing)", alertstate="firing"})'
        exp_samples:
          - {labels: '{alertname="HoldfastInsufficientMembers"}', value: 1}

  - name: 'A failed node returns healthy at a new address, and the old one is still scraped'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '1x8 stale'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1x8 0x52'
      - series: 'holdfast_raft_role{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="failed"}'
        values: '1x8 stale'
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="z:9090", node="node-1"}'
        values: '_x10 1x50'
      - series: 'up{cluster="c1", job="coordinator", instance="z:9090"}'
        values: '_x10 1x50'
      - series: 'holdfast_raft_role{cluster="c1", job="coordinator", instance="z:9090", node="node-1", state="failed"}'
        values: '_x10 0x50'
    promql_expr_test:
      - eval_time: 12m
        expr: 'count by (alertname) (ALERTS{alertname=~"Holdfast(MembersDown|InsufficientMembers|NoLeader|NodeNotServing)", alertstate="firing"})'
        exp_samples: []

  - name: 'HoldfastMonitorDiscoveryFails: once for a moment, then for good'
    interval: 1m
    input_series:
      - series: 'holdfast_monitor_discovery_failing{cluster="c1", job="monitor", instance="m:8090"}'
        values: '0 1 0 0 0 0 0 1x12'
    alert_rule_test:
      - eval_time: 7m
        alertname: HoldfastMonitorDiscoveryFails
        exp_alerts: []
      - eval_time: 18m
        alertname: HoldfastMonitorDiscoveryFails
        exp_alerts:
          - exp_labels: {cluster: c1, job: monitor, instance: 'm:8090', severity: warning}
            exp_annotations:
              summary: 'The monitor can''t read its list of nodes.'
              description: 'For 10 minutes monitor m:8090 has failed to read its `nodes_file` or to resolve its `dns` name. It watches the nodes that it knew, and will miss new ones. Its log has the error.'
              runbook_url: ''
              dashboard_url: ''
              incident_url: ''

  - name: 'HoldfastMonitorLosesHistory: a few rounds once, then all'
    interval: 1m
    input_series:
      - series: 'holdfast_monitor_history_rounds_lost_total{cluster="c1", job="monitor", instance="m:8090"}'
        values: '0 3x11 63+60x13'
    alert_rule_test:
      - eval_time: 11m
        alertname: HoldfastMonitorLosesHistory
        exp_alerts: []
      - eval_time: 24m
        alertname: HoldfastMonitorLosesHistory
        exp_alerts:
          - exp_labels: {cluster: c1, job: monitor, instance: 'm:8090', severity: warning}
            exp_annotations:
              summary: 'The monitor can''t write its history.'
              description: 'For 10 minutes monitor m:8090 has been losing rounds, so its charts have gaps. Detection still works. Check the free space and the speed of the disk under its `output_dir`.'
              runbook_url: ''
              dashboard_url: ''
              incident_url: ''

  - name: 'HoldfastRecoveryAlertsFail: one retry succeeds; later the daemon retries every 5 minutes'
    interval: 1m
    input_series:
      - series: 'holdfast_recovery_alerts_total{cluster="c1", job="recovery", instance="r:8070", receiver="webhook", outcome="failed"}'
        values: '0 1x11 9x4 10x4 11x4'
    alert_rule_test:
      - eval_time: 11m
        alertname: HoldfastRecoveryAlertsFail
        exp_alerts: []
      - eval_time: 26m
        alertname: HoldfastRecoveryAlertsFail
        exp_alerts:
          - exp_labels: {cluster: c1, job: recovery, instance: 'r:8070', receiver: webhook, severity: warning}
            exp_annotations:
              summary: 'The recovery daemon can''t deliver its alerts.'
              description: 'For 10 minutes recovery daemon r:8070 has failed to send to its webhook. Repairs continue, but an incident that needs an operator may reach no one. `holdfast repair status` shows the receiver and the error.'
              runbook_url: ''
              dashboard_url: ''
              incident_url: ''

  - name: 'HoldfastNoLeader: the links that the monitor exported outlive it'
    interval: 15s
    input_series:
      - series: 'holdfast_raft_term{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '1 stale'
      - series: 'up{cluster="c1", job="coordinator", instance="a:9090"}'
        values: '1 0x40'
      - series: 'holdfast_monitor_links{cluster="c1", job="monitor", instance="m:8090", runbooks="https://docs.test/r", grafana="https://grafana.test", cluster_view="https://monitor.test"}'
        values: '1 stale'
      - series: 'holdfast_monitor_round_late_seconds{cluster="c1", job="monitor", instance="m:8090"}'
        values: '0 stale'
      - series: 'up{cluster="c1", job="monitor", instance="m:8090"}'
        values: '1 0x40'
      - series: 'holdfast_recovery_brake{cluster="c1", job="recovery", instance="r:8070"}'
        values: '1x40'
    alert_rule_test:
      - eval_time: 10m
        alertname: HoldfastNoLeader
        exp_alerts:
          - exp_labels: {cluster: c1, job: coordinator, severity: critical, wakes: recovery}
            exp_annotations:
              summary: 'The cluster has no leader; no task is accepted or assigned.'
              description: |-
                Impact    No task is accepted or assigned. Running tasks continue, and their results wait at the workers.
                Evidence  For more than a minute no coordinator of job coordinator has known a leader. Coordinators that do not answer: 1. The monitor does not answer.
                Repair    Automatic repair is paused.
                Do this   Start the missing nodes with their old data directories. If all are running, run `holdfast doctor`.
              runbook_url: 'https://docs.test/r#holdfastnoleader'
              dashboard_url: 'https://grafana.test/d/holdfast-raft?var-cluster=c1&from=-3000000&to=now'
              incident_url: 'https://monitor.test/incidents'
