# Is the cluster there, and is somebody watching it?
#
# Scrape jobs may have any name: what a target is, its own metrics say. The label cluster is added by the
# scrape config where several clusters share one Prometheus. An alert is a hint: those with the label
# `wakes: recovery` make the recovery daemon look for itself at once.
#
# One cause, one page. What fires together is sorted out by Alertmanager (inhibit_rules). A rule that looks back goes on
# after the fault has ended, when the alert that explained it is gone; such a rule asks whether that one has just fired.
groups:
  - name: holdfast-availability
    rules:
      # `up` says nothing of what its target is. It counts where the target has served our metrics within a week.
      - record: instance:holdfast_coordinator_up
        expr: |
          up and on (cluster, job, instance) last_over_time(holdfast_raft_term[7d])
      - record: instance:holdfast_monitor_up
        expr: |
          up and on (cluster, job, instance) last_over_time(holdfast_monitor_round_late_seconds[7d])
      - record: instance:holdfast_recovery_up
        expr: |
          up and on (cluster, job, instance) last_over_time(holdfast_recovery_brake[7d])

      - alert: HoldfastNoLeader
        # Every node that answers knows no leader, or none answers. A cluster that was never founded has
        # its own alert: HoldfastNotFounded.
        expr: |
          (
            max by (cluster, job) (holdfast_raft_has_leader) == 0
              or
            max by (cluster, job) (instance:holdfast_coordinator_up) == 0
          )
          unless
          min by (cluster, job) (holdfast_raft_role{state="uninitialised"}) == 1
        for: 30s
        labels:
          severity: critical
          wakes: recovery
        annotations:
          summary: 'The cluster has no leader; no task is accepted or assigned.'
          description: 'For 30 seconds no coordinator of job {{ $labels.job }} has known a leader, or none has answered. Running tasks go on, their results wait at the workers.{{ range query (printf "count(instance:holdfast_coordinator_up{cluster=''%s''} == 0)" $labels.cluster) }} {{ .Value }} of the coordinators do not answer.{{ end }}'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastnoleader'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-raft?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: &incident '{{ with $externalLabels.cluster_view }}{{ . }}/incidents{{ $node := "" }}{{ with $labels.node }}{{ $node = printf ", node=%q" . }}{{ end }}{{ with query (printf "topk(1, holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=~%q%s})" $labels.cluster (or $labels.kind ".*") $node) }}/{{ first . | label "id" | urlquery }}{{ end }}{{ end }}'

      - alert: HoldfastInsufficientMembers
        expr: |
          sum by (cluster, job) (instance:holdfast_coordinator_up == bool 1)
            <
          floor(count by (cluster, job) (instance:holdfast_coordinator_up) / 2) + 1
        for: 3m
        labels:
          severity: critical
          wakes: recovery
        annotations:
          summary: 'Too few coordinators answer for a quorum.'
          description: 'Only {{ $value }} coordinators of job {{ $labels.job }} have answered for 3 minutes, fewer than a majority. The cluster can neither accept nor assign tasks until a majority runs with its old data.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastinsufficientmembers'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-overview?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastMembersDown
        # Half of the time within 5 minutes: a rolling restart takes each node down for less, and one that comes and
        # goes counts too.
        expr: |
          avg_over_time(instance:holdfast_coordinator_up[5m]) < 0.5
            and
          min_over_time(instance:holdfast_coordinator_up[45s]) == 0
            unless on (cluster)
          last_over_time(ALERTS{alertname="HoldfastNoLeader", alertstate="firing"}[1m])
        for: 30s
        labels:
          severity: warning
          wakes: recovery
        annotations:
          summary: 'Coordinator {{ $labels.instance }} is down, or comes and goes.'
          description: '{{ $labels.instance }} of job {{ $labels.job }} has not answered for most of the last 5 minutes. A cluster of three survives the loss of one, one of five the loss of two.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastmembersdown'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-overview?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastCrashLoop
        # Each time it is started again within seconds, and no alert on its death has time to fire. Restarts on purpose are
        # no crash: the monitor finds none.
        expr: |
          resets(holdfast_uptime_seconds[10m]) >= 3
            and on (cluster)
          sum by (cluster) (increase(holdfast_monitor_detection_delay_seconds_count{kind="process_crash"}[10m])) > 0
            unless on (cluster, node)
          last_over_time(ALERTS{alertname="HoldfastProcessCrash", alertstate="firing"}[10m])
        # If the daemon gives up meanwhile, the incident's alert says more.
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'Coordinator {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} crashes again and again.'
          description: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} was started {{ $value }} times within 10 minutes, and the monitor found its process gone in between. Each time it serves again for a while; the end of its log says why it ended.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastcrashloop'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-node?var-cluster={{ $labels.cluster | urlquery }}&var-node={{ $labels.node | urlquery }}'
          incident_url: *incident

      - alert: HoldfastTargetsMissing
        expr: |
          max by (cluster, job) (last_over_time(instance:holdfast_coordinator_up[1d]))
            unless
          max by (cluster, job) (instance:holdfast_coordinator_up)
            or
          absent(last_over_time(instance:holdfast_coordinator_up[1d]))
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: 'Prometheus watches no coordinator.'
          description: 'For 5 minutes no target has been a coordinator: the scrape config or the discovery is wrong, and no other alert can fire.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfasttargetsmissing'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-overview?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastNotFounded
        expr: |
          min by (cluster, job) (holdfast_raft_role{state="uninitialised"}) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The cluster has not been founded.'
          description: 'For 10 minutes every coordinator of job {{ $labels.job }} that answers has been waiting for the others. A cluster is founded once all configured nodes answer with the same list.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastnotfounded'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-raft?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastNodeNotServing
        expr: |
          max by (cluster, job, instance, node, state) (
            last_over_time(holdfast_raft_role{state=~"failed|suspect"}[1h])
              or
            holdfast_raft_role{state="removed"}
          ) == 1
        for: 1m
        labels:
          severity: warning
          wakes: recovery
        annotations:
          summary: 'Coordinator {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} does not take part in the cluster: it is {{ $labels.state }}.'
          description: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} of job {{ $labels.job }} has been in role {{ $labels.state }} for a minute. The process runs; role_detail in its status says why.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastnodenotserving'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-node?var-cluster={{ $labels.cluster | urlquery }}&var-node={{ $labels.node | urlquery }}'
          incident_url: *incident

      - alert: HoldfastTooManyLeaderChanges
        # Only those that nobody asked for: who hands leadership over, as each node does that is stopped,
        # makes no election necessary.
        expr: |
          max by (cluster, job) (increase(holdfast_raft_leader_changes_total[15m])) >= 4
            and
          sum by (cluster, job) (increase(holdfast_raft_elections_total[15m])) >= 4
            unless on (cluster)
          last_over_time(ALERTS{alertname="HoldfastNoLeader", alertstate="firing"}[15m])
            unless on (cluster)
          (last_over_time(ALERTS{alertname="HoldfastDiagnosed", kind!~"recovery_down|bad_report"}[15m]) and on (cluster) cluster:holdfast_monitors_watching)
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'The leader changes too often.'
          description: '{{ $value | printf "%.0f" }} leader changes were seen by one coordinator of job {{ $labels.job }} within 15 minutes, and as many elections. Each one holds up writes for a moment; late heartbeats, slow disks and timers that are too short are the usual causes.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfasttoomanyleaderchanges'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-raft?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastMonitorGone
        # Who watches the watcher: a silent monitor does not mean a healthy cluster. Of several clusters each has its own.
        expr: |
          (
            max by (cluster, job) (instance:holdfast_monitor_up)
              or
            0 * max by (cluster, job) (last_over_time(instance:holdfast_monitor_up[1d]))
          ) == 0
            or
          absent(last_over_time(instance:holdfast_monitor_up[1d]))
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'The monitor does not answer; anomalies are not seen.'
          description: 'No monitor has answered for 2 minutes. The cluster may be healthy, but it is not being watched.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastmonitorgone'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-overview?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastMonitorStalled
        expr: |
          rate(holdfast_monitor_round_duration_seconds_count[2m]) == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'The monitor answers, but no longer looks at the cluster.'
          description: 'Monitor {{ $labels.instance }} has ended no round for 3 minutes; what it shows is old.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastmonitorstalled'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-overview?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastRecoveryGone
        # Only where one has been scraped: a cluster can do without.
        expr: |
          (
            max by (cluster, job) (instance:holdfast_recovery_up)
              or
            0 * max by (cluster, job) (last_over_time(instance:holdfast_recovery_up[1d]))
          ) == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'The recovery daemon does not answer; nothing is repaired.'
          description: 'No recovery daemon has answered for 2 minutes. The cluster may be healthy, but faults are not repaired automatically.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastrecoverygone'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-recovery?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastRecoveryStalled
        expr: |
          rate(holdfast_recovery_round_duration_seconds_count[5m]) == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'The recovery daemon answers, but no longer looks at the cluster.'
          description: 'Recovery daemon {{ $labels.instance }} has ended no round for 7 minutes; nothing is repaired.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastrecoverystalled'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-recovery?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastWatchdog
        # The dead man's switch.
        expr: |
          vector(1)
        labels:
          severity: info
        annotations:
          summary: 'Prometheus and Alertmanager work.'
          description: 'This alert always fires. It goes to an outside service that alerts an operator when it stops arriving: then no other alert would arrive either.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastwatchdog'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-overview?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident
