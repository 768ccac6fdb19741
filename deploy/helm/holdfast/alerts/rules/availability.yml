# Is the cluster there, and is somebody watching it?
#
# Scrape jobs may have any name: what a target is, its own metrics say. The label cluster is added by the
# scrape config where several clusters share one Prometheus. An alert is a hint: those with the label
# `wakes: recovery` make the recovery daemon look for itself at once.
#
# Every group sets its own interval, so Prometheus's evaluation_interval changes nothing. The rules allow for scrape
# intervals of up to a minute. That is why a rule that the monitor can explain waits at least 75 seconds: it then rests
# on two scrapes, and the monitor's diagnosis has arrived.
#
# No `for` lies between 3 and 10 minutes. A restarted Prometheus restores an alert only from 10 minutes on, and Alertmanager
# resolves one that has not come back after 3.
#
# An alert links to the incident that it is about, if its rule can tell which that is, and otherwise to the list.
#
# A rule that looks back keeps firing after the fault has ended, when the alert that explained it is gone; such a rule asks
# whether that one has just fired.
groups:
  - name: holdfast-targets
    interval: 1m
    rules:
      # `up` says nothing of what its target is. It counts where the target has served our metrics within a week.
      - record: instance:holdfast_program:last7d
        expr: |
          group by (cluster, job, instance, node, program) (
            label_replace(last_over_time(holdfast_raft_term[7d]), "program", "coordinator", "", "")
              or label_replace(last_over_time(holdfast_monitor_round_late_seconds[7d]), "program", "monitor", "", "")
              or label_replace(last_over_time(holdfast_recovery_brake[7d]), "program", "recovery", "", "")
          )

  - name: holdfast-availability
    interval: 5s
    rules:
      # Where the links of alerts lead. The rule reads its own last result, so that the links outlive the monitor.
      - record: cluster:holdfast_links
        expr: |
          group by (cluster, runbooks, grafana, cluster_view) (holdfast_monitor_links) or on (cluster) cluster:holdfast_links

      # Addresses at which a node no longer answers.
      - record: instance:holdfast_silent
        expr: |
          group by (cluster, job, instance, node) (
            instance:holdfast_program:last7d{program="coordinator"} or last_over_time(holdfast_raft_term[5m])
          ) unless on (cluster, job, instance, node) holdfast_raft_term

      # Silent addresses that no longer count: their node answers elsewhere, or is missing from a complete list of the
      # members. An address stays retired until its node answers there again.
      - record: instance:holdfast_retired
        expr: |
          (instance:holdfast_silent and on (cluster, job, node) holdfast_raft_term)
            or
          (instance:holdfast_silent and instance:holdfast_retired)
            or
          (
            instance:holdfast_silent
              unless on (cluster, job, node)
            (holdfast_raft_term or label_replace(holdfast_peer_reachable, "node", "$1", "peer", "(.+)"))
              and on (cluster, job)
            count by (cluster, job) (
              group by (cluster, job, node) (holdfast_raft_term or label_replace(holdfast_peer_reachable, "node", "$1", "peer", "(.+)"))
            ) >= (max by (cluster, job) (sum by (cluster, job, instance) (holdfast_members{state=~"voter|learner", exported_node=""})) > 0)
          )

      # A program that pushes by OTLP has `target_info`, but no `up`. It is up while its metrics arrive.
      - record: instance:holdfast_pushing
        expr: |
          (
            group by (cluster, job, instance) (
              last_over_time(holdfast_raft_term[90s])
                or last_over_time(holdfast_monitor_round_late_seconds[90s])
                or last_over_time(holdfast_recovery_brake[90s])
            ) and on (job, instance) target_info
              or
            0 * last_over_time(instance:holdfast_pushing[15m]) and on (cluster, job, instance) instance:holdfast_program:last7d
          ) unless on (job, instance) up

      - record: instance:holdfast_coordinator_up
        expr: |
          (up or instance:holdfast_pushing) and on (cluster, job, instance) (holdfast_raft_term or (instance:holdfast_silent unless instance:holdfast_retired))
      - record: instance:holdfast_monitor_up
        expr: |
          (up or instance:holdfast_pushing) and on (cluster, job, instance) (instance:holdfast_program:last7d{program="monitor"} or last_over_time(holdfast_monitor_round_late_seconds[5m]))
      - record: instance:holdfast_recovery_up
        expr: |
          (up or instance:holdfast_pushing) and on (cluster, job, instance) (instance:holdfast_program:last7d{program="recovery"} or last_over_time(holdfast_recovery_brake[5m]))

      # What a working monitor knows outranks a failed scrape: the cluster serves, or was stopped in maintenance.
      - record: cluster_state:holdfast_vouched_for
        expr: |
          group by (cluster, state) (holdfast_monitor_service{state=~"serving.*|maintenance"} == 1)
            unless on (cluster)
          rate(holdfast_monitor_round_duration_seconds_count[2m]) == 0

      - record: cluster_job:holdfast_scrapes_fail
        expr: |
          max by (cluster, job) (instance:holdfast_coordinator_up) == 0
            and on (cluster)
          cluster_state:holdfast_vouched_for{state!="maintenance"}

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
          unless on (cluster)
          cluster_state:holdfast_vouched_for
        for: 75s
        labels:
          severity: critical
          wakes: recovery
        annotations:
          summary: 'The cluster has no leader; no task is accepted or assigned.'
          description: |-
            Impact    No task is accepted or assigned. Running tasks continue, and their results wait at the workers.
            Evidence  For more than a minute no coordinator of job {{ $labels.job }} has known a leader.{{ range query (printf "count(instance:holdfast_coordinator_up{cluster=%q} == 0)" $labels.cluster) }} Coordinators that do not answer: {{ .Value }}.{{ end }}{{ if query (printf "max(instance:holdfast_monitor_up{cluster=%q}) == 0" $labels.cluster) }} The monitor does not answer.{{ end }}
            Repair    {{ if query (printf "holdfast_recovery_brake{cluster=%q} == 1" $labels.cluster) }}Automatic repair is paused.{{ else if query (printf "holdfast_recovery_brake{cluster=%q}" $labels.cluster) }}The recovery daemon has not repaired it; `holdfast repair status` says why.{{ else }}No recovery daemon answers Prometheus.{{ end }}
            Do this   Start the missing nodes with their old data directories. If all are running, run `holdfast doctor`.
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastnoleader{{ end }}'
          dashboard_url: &raft '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-raft?var-cluster={{ $labels.cluster | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
          incident_url: &outage '{{ with or $externalLabels.cluster_view (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "cluster_view") }}{{ . }}/incidents{{ with printf "holdfast_monitor_open_incident{cluster=%q, stops_service=''true''}" $labels.cluster | query | sortByLabel "id" }}/{{ first . | label "id" | urlquery }}{{ end }}{{ end }}'

      - alert: HoldfastInsufficientMembers
        # The cluster's voters count, not the targets. A cluster that has a leader has a quorum, whatever Prometheus reaches.
        expr: |
          (
            count by (cluster, job) (
              instance:holdfast_coordinator_up == 1
                unless on (cluster, job, instance)
              holdfast_raft_role{state=~"learner|joining|removed"} == 1
            )
              or
            0 * count by (cluster, job) (instance:holdfast_coordinator_up)
          )
            <
          floor(
            (max by (cluster, job) (holdfast_members{state="voter"} > 0) or count by (cluster, job) (instance:holdfast_coordinator_up)) / 2
          ) + 1
            unless
          max by (cluster, job) (holdfast_raft_has_leader) == 1
            unless on (cluster)
          cluster_state:holdfast_vouched_for
        for: 75s
        labels:
          severity: critical
          wakes: recovery
        annotations:
          summary: 'No task is accepted: too few coordinators answer for a quorum.'
          description: 'Voters of job {{ $labels.job }} that answer: {{ $value }}, fewer than a majority. The cluster can neither accept nor assign tasks until a majority runs with its old data.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastinsufficientmembers{{ end }}'
          dashboard_url: &overview '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-overview?var-cluster={{ $labels.cluster | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
          incident_url: *outage

      - alert: HoldfastMembersDown
        # Half of the time within 5 minutes: a rolling restart takes each node down for less, and one that comes and
        # goes counts too.
        expr: |
          avg_over_time(instance:holdfast_coordinator_up[5m]) < 0.5
            and
          min_over_time(instance:holdfast_coordinator_up[45s]) == 0
            and
          instance:holdfast_coordinator_up
            unless on (cluster)
          last_over_time(ALERTS{alertname="HoldfastNoLeader", alertstate="firing"}[2m])
            unless on (cluster)
          (cluster_job:holdfast_scrapes_fail or cluster_state:holdfast_vouched_for{state="maintenance"})
        for: 75s
        labels:
          severity: warning
          wakes: recovery
        annotations:
          summary: 'Coordinator {{ $labels.instance }} is down or flapping.'
          description: '{{ $labels.instance }} of job {{ $labels.job }} has not answered for most of the last 5 minutes. A cluster of three survives the loss of one, one of five the loss of two.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastmembersdown{{ end }}'
          dashboard_url: *overview
          incident_url: &incidents '{{ with or $externalLabels.cluster_view (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "cluster_view") }}{{ . }}/incidents{{ end }}'

      - alert: HoldfastCrashLoop
        # Each time it is started again within seconds, and no alert on its death has time to fire. A node counts its own
        # crashes, and the range bridges the moments when it is down.
        #
        # The rest is for nodes up to 0.2.0, which don't count. Restarts on purpose are no crash: the monitor has no incident
        # on that node. One repaired crash is exported for three minutes at most. Timestamps measure that, because a series
        # that ends while Prometheus is down lingers for five minutes. A slow repair lasts longer, so the node must also
        # have had two incidents. Crashes that are seconds apart are one incident; an uptime that stays low shows those.
        expr: |
          max_over_time(holdfast_repeated_crashes[2m]) > 0
            unless on (cluster, node)
          ALERTS{alertname="HoldfastProcessCrash", alertstate="firing"}
            or
          (
            resets(holdfast_uptime_seconds[10m]) >= 3
              and on (cluster, node)
            count by (cluster, node) (group by (cluster, node, id) (
              last_over_time(holdfast_monitor_incident_start_timestamp_seconds{kind="process_crash"}[10m])
            )) >= 2
              or
            resets(holdfast_uptime_seconds[10m]) >= 3 and max_over_time(holdfast_uptime_seconds[3m]) < 30
          )
            and on (cluster, node)
          max by (cluster, node) (sum without (id) (
            max_over_time(timestamp(holdfast_monitor_incident_start_timestamp_seconds{kind="process_crash"})[10m:30s])
              - min_over_time(timestamp(holdfast_monitor_incident_start_timestamp_seconds{kind="process_crash"})[10m:30s]) + 30
          )) > 195
            unless on (cluster, node)
          last_over_time(ALERTS{alertname="HoldfastProcessCrash", alertstate="firing"}[10m])
            unless on (cluster, node)
          last_over_time(holdfast_repeated_crashes[10m])
        # If the daemon gives up meanwhile, the incident's alert says more.
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'Coordinator {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} keeps crashing.'
          description: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} was restarted {{ $value }} times within the last hour. It serves for a while after each crash; the end of its log says why it ended.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastcrashloop{{ end }}'
          dashboard_url: &node '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-node?var-cluster={{ $labels.cluster | urlquery }}&var-node={{ $labels.node | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
          incident_url: *incidents

      - alert: HoldfastNotFounded
        expr: |
          min by (cluster, job) (holdfast_raft_role{state="uninitialised"}) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The cluster has not been founded.'
          description: 'For 10 minutes every coordinator of job {{ $labels.job }} that answers has been waiting for the others. A cluster is founded once all configured nodes answer with the same list.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastnotfounded{{ end }}'
          dashboard_url: *raft
          incident_url: *incidents

      - alert: HoldfastNodeNotServing
        expr: |
          max by (cluster, job, instance, node, state) (
            holdfast_raft_role{state=~"failed|suspect|removed"}
              or on (cluster, job, node)
            (last_over_time(holdfast_raft_role{state=~"failed|suspect"}[1h]) unless on (cluster, job, instance, node) instance:holdfast_retired)
          ) == 1
        for: 75s
        labels:
          severity: warning
          wakes: recovery
        annotations:
          summary: 'Coordinator {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} does not take part in the cluster: it is {{ $labels.state }}.'
          description: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} of job {{ $labels.job }} has been in role {{ $labels.state }} for more than a minute. The process runs; role_detail in its status says why.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastnodenotserving{{ end }}'
          dashboard_url: *node
          incident_url: *incidents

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
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfasttoomanyleaderchanges{{ end }}'
          dashboard_url: *raft
          incident_url: *incidents

  - name: holdfast-watchers
    interval: 15s
    rules:
      - alert: HoldfastTargetsMissing
        expr: |
          max by (cluster, job) (last_over_time(instance:holdfast_coordinator_up[1d]))
            unless
          max by (cluster, job) (instance:holdfast_coordinator_up)
            or
          absent(last_over_time(instance:holdfast_coordinator_up[1d]))
        for: 150s
        labels:
          severity: critical
        annotations:
          summary: 'Prometheus watches no coordinator.'
          description: 'For more than 2 minutes no target has been a coordinator: the scrape config or the discovery is wrong, and no other alert can fire.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfasttargetsmissing{{ end }}'
          dashboard_url: *overview
          incident_url: *incidents

      - alert: HoldfastScrapesFail
        expr: |
          cluster_job:holdfast_scrapes_fail
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'Prometheus can''t read any coordinator, but the cluster serves.'
          description: 'For 2 minutes every scrape of job {{ $labels.job }} has failed, while the monitor sees tasks accepted. Check the job''s token, scheme and certificates; the Targets page of Prometheus has the error.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastscrapesfail{{ end }}'
          dashboard_url: *overview
          incident_url: *incidents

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
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastmonitorgone{{ end }}'
          dashboard_url: *overview
          incident_url: *incidents

      - alert: HoldfastMonitorStalled
        expr: |
          rate(holdfast_monitor_round_duration_seconds_count[2m]) == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'The monitor answers, but no longer looks at the cluster.'
          description: 'Monitor {{ $labels.instance }} has finished no round for 3 minutes; what it shows is old.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastmonitorstalled{{ end }}'
          dashboard_url: *overview
          incident_url: *incidents

      - alert: HoldfastMonitorDiscoveryFails
        expr: |
          holdfast_monitor_discovery_failing > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The monitor can''t read its list of nodes.'
          description: 'For 10 minutes monitor {{ $labels.instance }} has failed to read its `nodes_file` or to resolve its `dns` name. It watches the nodes that it knew, and will miss new ones. Its log has the error.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastmonitordiscoveryfails{{ end }}'
          dashboard_url: *overview
          incident_url: *incidents

      - alert: HoldfastMonitorLosesHistory
        # One slow write loses a few rounds; this is a lasting loss.
        expr: |
          increase(holdfast_monitor_history_rounds_lost_total[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The monitor can''t write its history.'
          description: 'For 10 minutes monitor {{ $labels.instance }} has been losing rounds, so its charts have gaps. Detection still works. Check the free space and the speed of the disk under its `output_dir`.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastmonitorloseshistory{{ end }}'
          dashboard_url: *overview
          incident_url: *incidents

      - alert: HoldfastRecoveryGone
        # Only where one has been scraped: a cluster can do without. A Prometheus that restarts while the monitor is down
        # discovers no daemon, which says nothing about them.
        expr: |
          (
            max by (cluster, job) (instance:holdfast_recovery_up)
              or
            0 * max by (cluster, job) (last_over_time(instance:holdfast_recovery_up[1d]))
              unless on (cluster)
            max by (cluster) (instance:holdfast_monitor_up) == 0
          ) == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'The recovery daemon does not answer; nothing is repaired.'
          description: 'No recovery daemon has answered for 2 minutes. The cluster may be healthy, but faults are not repaired automatically.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastrecoverygone{{ end }}'
          dashboard_url: &recovery '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-recovery?var-cluster={{ $labels.cluster | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
          incident_url: *incidents

      - alert: HoldfastRecoveryStalled
        expr: |
          rate(holdfast_recovery_round_duration_seconds_count[5m]) == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'The recovery daemon answers, but no longer looks at the cluster.'
          description: 'Recovery daemon {{ $labels.instance }} has finished no round for 7 minutes; nothing is repaired.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastrecoverystalled{{ end }}'
          dashboard_url: *recovery
          incident_url: *incidents

      - alert: HoldfastRecoveryAlertsFail
        # The daemon retries at least every 5 minutes, so a receiver that stays away fails in every window.
        expr: |
          sum by (cluster, job, instance, receiver) (increase(holdfast_recovery_alerts_total{outcome="failed"}[7m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The recovery daemon can''t deliver its alerts.'
          description: 'For 10 minutes recovery daemon {{ $labels.instance }} has failed to send to its {{ $labels.receiver }}. Repairs continue, but an incident that needs an operator may reach no one. `holdfast repair status` shows the receiver and the error.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastrecoveryalertsfail{{ end }}'
          dashboard_url: *recovery
          incident_url: *incidents

      - alert: HoldfastDrill
        # One alert for each route of a real incident.
        expr: |
          label_replace(max by (cluster, drill) (holdfast_page_drill), "severity", "critical", "", "")
            or
          label_replace(max by (cluster, drill) (holdfast_page_drill), "severity", "warning", "", "")
        labels:
          severity: '{{ $labels.severity }}'
          # With an instance of its own, it neither inhibits a warning nor is inhibited.
          instance: 'drill-{{ $labels.severity }}'
          via: prometheus
          wakes: recovery
        annotations:
          summary: 'DRILL: a test alert from Prometheus.'
          description: 'Nothing is wrong: an operator runs drill {{ $labels.drill }} to check that alerts arrive.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastdrill{{ end }}'
          dashboard_url: *overview
          incident_url: *incidents

  - name: holdfast-watchdog
    interval: 5s
    rules:
      - alert: HoldfastWatchdog
        # The dead man's switch.
        expr: |
          vector(time())
        # Prometheus needs 5 s to find Alertmanager. It drops an alert that fires earlier, and resends it only after a minute.
        for: 10s
        labels:
          # Not `info`, which kube-prometheus inhibits.
          severity: none
        annotations:
          summary: 'Prometheus and Alertmanager work.'
          # Alertmanager repeats an alert for minutes after Prometheus has stopped sending it. This tells the two apart.
          evaluated_at: '{{ $value | printf "%.0f" }}'
          description: 'This alert always fires. It goes to an outside service that alerts an operator when it stops arriving: then no other alert would arrive either.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastwatchdog{{ end }}'
          dashboard_url: *overview
          incident_url: *incidents
