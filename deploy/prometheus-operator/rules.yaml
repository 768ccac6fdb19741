# Generated from deploy/helm/holdfast by scripts/kubernetes.sh.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: holdfast-availability
spec:
  groups:
    - name: holdfast-targets
      interval: 1m
      rules:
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
        - record: cluster:holdfast_links
          expr: |
            group by (cluster, runbooks, grafana, cluster_view) (holdfast_monitor_links) or on (cluster) cluster:holdfast_links
        - record: instance:holdfast_silent
          expr: |
            group by (cluster, job, instance, node) (
              instance:holdfast_program:last7d{program="coordinator"} or last_over_time(holdfast_raft_term[5m])
            ) unless on (cluster, job, instance, node) holdfast_raft_term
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
          expr: |
            label_replace(max by (cluster, drill) (holdfast_page_drill), "severity", "critical", "", "")
              or
            label_replace(max by (cluster, drill) (holdfast_page_drill), "severity", "warning", "", "")
          labels:
            severity: '{{ $labels.severity }}'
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
          expr: |
            vector(time())
          for: 10s
          labels:
            severity: none
          annotations:
            summary: 'Prometheus and Alertmanager work.'
            evaluated_at: '{{ $value | printf "%.0f" }}'
            description: 'This alert always fires. It goes to an outside service that alerts an operator when it stops arriving: then no other alert would arrive either.'
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastwatchdog{{ end }}'
            dashboard_url: *overview
            incident_url: *incidents
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: holdfast-faults
spec:
  groups:
    - name: holdfast-faults
      interval: 5s
      rules:
        - record: incident:holdfast_open
          expr: |
            max by (cluster, job, node, kind, severity) (
              holdfast_monitor_anomalies{severity!="info", kind!~"clock_offset|forgotten_voter|unplaceable_tasks|worker_held"}
                or
              holdfast_monitor_anomalies{severity="critical", kind="unplaceable_tasks"}
            )
        - record: incident:holdfast_unattended
          expr: |
            (incident:holdfast_open unless on (cluster, kind, node) (holdfast_monitor_repairing == 1 or holdfast_monitor_unattended_seconds < 10))
              or
            (
              incident:holdfast_open{severity="critical"}
                and on (cluster)
              (holdfast_monitor_unattended_seconds >= 10 and on (cluster, kind, node) incident:holdfast_open{severity="critical"} > 0)
                and on (cluster)
              holdfast_monitor_service{state="not_serving"} == 1
            )
              or
            (incident:holdfast_open{severity="critical"} and min_over_time(incident:holdfast_open[5m]) > 0 and incident:holdfast_open offset 5m)
              or
            0 * incident:holdfast_open
        - record: incident:holdfast_unattended_lately
          expr: |
            (
              max_over_time(incident:holdfast_unattended[1m]) and resets(incident:holdfast_unattended[5m]) >= 3
                unless on (cluster, kind, node)
              last_over_time(holdfast_monitor_repairing[5m])
            )
              or
            incident:holdfast_unattended
        - record: incident:holdfast_alerting
          expr: |
            max by (cluster, job, node, kind, severity) (
              holdfast_monitor_alert{kind!~"clock_offset|forgotten_voter|unplaceable_tasks|worker_held"}
                or
              holdfast_monitor_alert{severity="critical", kind="unplaceable_tasks"}
            )
              or
            (min_over_time(incident:holdfast_unattended_lately[15s]) and incident:holdfast_unattended_lately offset 15s > 0)
              or
            0 * incident:holdfast_unattended_lately
        - record: cluster_job_severity:holdfast_monitor_anomalies:last1h
          expr: |
            last_over_time(incident:holdfast_alerting[1h])
        - record: incident:holdfast_work
          expr: |
            max by (cluster, job, kind) (
              holdfast_monitor_alert{kind=~"unplaceable_tasks|worker_held"} > 0
                or
              holdfast_monitor_anomalies{severity!="info", kind=~"unplaceable_tasks|worker_held"}
            )
        - record: incident:holdfast_text
          expr: |
            max by (cluster, kind, node, cause, instruction, evidence, id, summary, impact, repair, next_step, stops_service, changed) (
              holdfast_monitor_incident > 0 or holdfast_monitor_evidence
            )
              or on (cluster, kind, node)
            (
              incident:holdfast_text
                and on (cluster, kind, node)
              (cluster_job_severity:holdfast_monitor_anomalies:last1h > 0 or last_over_time(incident:holdfast_work[1h]) > 0)
            )
        - record: cluster:holdfast_monitors_watching
          expr: |
            count by (cluster) (
              holdfast_monitor_round_duration_seconds_count unless rate(holdfast_monitor_round_duration_seconds_count[2m]) == 0
            )
        - record: sign:holdfast_trouble
          expr: |
            group by (cluster, instance, node, peer, sign) (
              label_replace(incident:holdfast_open{kind!~"recovery_down|bad_report|unplaceable_tasks"} > 0, "sign", "$1", "kind", "(.+)")
                or label_replace(
                  up == 0 and on (cluster, job, instance) (last_over_time(holdfast_raft_term[1h]) unless on (cluster, job, instance, node) instance:holdfast_retired),
                  "sign", "down", "", ""
                )
                or label_replace(holdfast_raft_has_leader == 0, "sign", "no_leader", "", "")
                or label_replace(holdfast_peer_reachable == 0, "sign", "peer_unreachable", "", "")
                or label_replace(holdfast_raft_role{state=~"failed|suspect"} == 1, "sign", "$1", "state", "(.+)")
                or label_replace(holdfast_health_check{state="failing"} == 1, "sign", "${1}_failing", "check", "(.+)")
                or label_replace(holdfast_integrity_damaged == 1, "sign", "${1}_damaged", "part", "(.+)")
                or label_replace(holdfast_store_healthy == 0, "sign", "store_unhealthy", "", "")
                or label_replace(process_resident_memory_bytes > (holdfast_memory_limit_bytes > 0), "sign", "memory", "", "")
            )
        - alert: HoldfastWakeUp
          expr: |
            sign:holdfast_trouble
              or
            (
              label_replace(group by (cluster) (sign:holdfast_trouble), "sign", "reminder", "", "")
                unless on (cluster, sign)
              ALERTS{alertname="HoldfastWakeUp"}
            )
          labels:
            severity: none
            wakes: recovery
          annotations:
            summary: 'The recovery daemon should look at the cluster.'
            description: 'This alert is for the recovery daemon only. It also fires during a planned restart.'
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastwakeup{{ end }}'
            dashboard_url: &recovery '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-recovery?var-cluster={{ $labels.cluster | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
            incident_url: &incidents '{{ with or $externalLabels.cluster_view (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "cluster_view") }}{{ . }}/incidents{{ end }}'
        - record: incident:holdfast_recent
          expr: |
            max_over_time(incident:holdfast_open[2m]) > 0 and on (cluster) cluster:holdfast_monitors_watching
        - record: cluster:holdfast_outage
          expr: |
            group by (cluster) (incident:holdfast_open{severity="critical", kind!~"recovery_down|bad_report"} > 0)
              unless on (cluster)
            holdfast_monitor_service{state=~"serving.*"} == 1
              or
            group by (cluster) (incident:holdfast_open{kind="unplaceable_tasks"} > 0)
              unless on (cluster)
            holdfast_monitor_open_incident{cause="runs_failing", severity="critical"}
        - record: incident:holdfast_labels
          expr: |
            group by (cluster, kind, node, id) (
              (holdfast_monitor_incident > 0 and on (cluster, kind, node) (incident:holdfast_open > 0 or incident:holdfast_alerting > 0))
                or
              (incident:holdfast_labels and on (cluster, id) holdfast_monitor_incident > 0)
            )
        - record: incident:holdfast_covered
          expr: |
            group by (cluster, kind, node) (
              incident:holdfast_recent
                or
              (max_over_time(incident:holdfast_labels[2m]) and on (cluster) cluster:holdfast_monitors_watching)
            )
        - alert: HoldfastDiagnosed
          expr: |
            label_replace(incident:holdfast_recent, "incident_severity", "$1", "severity", "(.+)")
              or label_replace(incident:holdfast_covered, "covers", "incident", "", "")
              or label_replace(group by (cluster, node) (incident:holdfast_recent{node!="", kind!~"recovery_down|bad_report|not_member"}), "covers", "node", "", "")
              or label_replace(group by (cluster) (incident:holdfast_recent{kind!~"recovery_down|bad_report|not_member|database_corruption|database_degraded|state_divergence"}), "covers", "members", "", "")
              or label_replace(group by (cluster, reason) (holdfast_monitor_conditions{program="node", reason="monitoring_broken"} > 0), "covers", "$1", "reason", "(.+)")
              or label_replace(max_over_time(cluster:holdfast_outage[2m]) and on (cluster) cluster:holdfast_monitors_watching, "covers", "outage", "", "")
          labels:
            severity: info
          annotations:
            summary: 'A working monitor has named an incident.'
            description: 'This alert is sent to no one. It inhibits the alerts that would report the same incident again.'
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastdiagnosed{{ end }}'
            dashboard_url: *recovery
            incident_url: *incidents
        - alert: HoldfastProcessCrash
          expr: |
            cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="process_crash"} > 0
          keep_firing_for: 1m
          labels:
            severity: '{{ $labels.severity }}'
            wakes: recovery
          annotations:
            summary: &cause >-
              {{ $texts := query (printf "incident:holdfast_text{cluster=%q, kind=%q, node=%q, cause!=''}" $labels.cluster $labels.kind $labels.node) | sortByLabel "cause" -}}
              {{ if and $texts (first $texts | label "summary") -}}
              {{ with (first $texts).Labels }}{{ if eq .stops_service "true" }}{{ .impact }} {{ .summary }}{{ else }}{{ .summary }} {{ .impact }}{{ end }}{{ end }}
              {{- else -}}
              {{ $labels.kind | reReplaceAll "_" " " | title }}{{ with $labels.node }} on {{ . | reReplaceAll "[]@<]" "$0 " }}{{ end }}
              {{- range $texts }}: {{ .Labels.cause | reReplaceAll "_" " " }}{{ end }}.{{ end }}
            description: &instruction |-
              {{ $evidence := query (printf "incident:holdfast_text{cluster=%q, kind=%q, node=%q, evidence!=''}" $labels.cluster $labels.kind $labels.node) | sortByLabel "evidence" -}}
              {{ range $at, $text := query (printf "incident:holdfast_text{cluster=%q, kind=%q, node=%q, cause!=''}" $labels.cluster $labels.kind $labels.node) | sortByLabel "cause" }}{{ with $text.Labels -}}
              {{ if $at }}{{ "\n" }}{{ with .summary }}Also      {{ . }}
              {{ end }}{{ end }}{{ with .impact }}Impact    {{ . }}
              {{ end }}{{ if not $at }}{{ range $evidence }}Evidence  {{ .Labels.evidence }}
              {{ end }}{{ end }}{{ with .changed }}Changed   {{ . }}
              {{ end }}{{ with .repair }}Repair    {{ . }}
              {{ end }}Do this   {{ or .next_step .instruction }}{{ end }}
              {{- else }}{{ range $at, $seen := $evidence }}{{ if $at }}{{ "\n" }}{{ end }}Evidence  {{ $seen.Labels.evidence }}{{ end }}{{ end }}
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastprocesscrash{{ end }}'
            dashboard_url: &node '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-node?var-cluster={{ $labels.cluster | urlquery }}&var-node={{ $labels.node | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
            incident: &id '{{ printf "incident:holdfast_text{cluster=%q, kind=%q, node=%q, id!=''''} or on () vector(0)" $labels.cluster $labels.kind $labels.node | query | sortByLabel "cause" | first | label "id" }}'
            incident_url: &page '{{ with or $externalLabels.cluster_view (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "cluster_view") }}{{ . }}/incidents{{ with printf "incident:holdfast_text{cluster=%[1]q, kind=%[2]q, node=%[3]q, id!=''''} or on () topk(1, holdfast_monitor_incident_start_timestamp_seconds{cluster=%[1]q, kind=%[2]q, node=%[3]q}) or on () vector(0)" $labels.cluster $labels.kind $labels.node | query | sortByLabel "cause" | first | label "id" }}/{{ urlquery . }}{{ end }}{{ end }}'
        - alert: HoldfastNetworkPartition
          expr: |
            cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="network_partition"} > 0
          keep_firing_for: 1m
          labels:
            severity: '{{ $labels.severity }}'
            wakes: recovery
          annotations:
            summary: *cause
            description: *instruction
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastnetworkpartition{{ end }}'
            dashboard_url: &raft '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-raft?var-cluster={{ $labels.cluster | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
            incident: *id
            incident_url: *page
        - alert: HoldfastDatabaseCorruption
          expr: |
            cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="database_corruption"} > 0
          keep_firing_for: 1m
          labels:
            severity: '{{ $labels.severity }}'
            wakes: recovery
          annotations:
            summary: *cause
            description: *instruction
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastdatabasecorruption{{ end }}'
            dashboard_url: &storage '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-storage?var-cluster={{ $labels.cluster | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
            incident: *id
            incident_url: *page
        - alert: HoldfastDatabaseDegraded
          expr: |
            cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="database_degraded"} > 0
          keep_firing_for: 1m
          labels:
            severity: '{{ $labels.severity }}'
            wakes: recovery
          annotations:
            summary: *cause
            description: *instruction
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastdatabasedegraded{{ end }}'
            dashboard_url: *storage
            incident: *id
            incident_url: *page
        - alert: HoldfastLogCorruption
          expr: |
            cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="log_corruption"} > 0
          keep_firing_for: 1m
          labels:
            severity: '{{ $labels.severity }}'
            wakes: recovery
          annotations:
            summary: *cause
            description: *instruction
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastlogcorruption{{ end }}'
            dashboard_url: *storage
            incident: *id
            incident_url: *page
        - alert: HoldfastSplitBrain
          expr: |
            cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="split_brain"} > 0
          keep_firing_for: 1m
          labels:
            severity: '{{ $labels.severity }}'
            wakes: recovery
          annotations:
            summary: *cause
            description: *instruction
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastsplitbrain{{ end }}'
            dashboard_url: *raft
            incident: *id
            incident_url: *page
        - alert: HoldfastTermDivergence
          expr: |
            cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="term_divergence"} > 0
          keep_firing_for: 1m
          labels:
            severity: '{{ $labels.severity }}'
            wakes: recovery
          annotations:
            summary: *cause
            description: *instruction
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfasttermdivergence{{ end }}'
            dashboard_url: *raft
            incident: *id
            incident_url: *page
        - alert: HoldfastStateDivergence
          expr: |
            cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="state_divergence"} > 0
          keep_firing_for: 1m
          labels:
            severity: '{{ $labels.severity }}'
            wakes: recovery
          annotations:
            summary: *cause
            description: *instruction
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfaststatedivergence{{ end }}'
            dashboard_url: *storage
            incident: *id
            incident_url: *page
        - alert: HoldfastDeadlock
          expr: |
            cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="deadlock"} > 0
          keep_firing_for: 1m
          labels:
            severity: '{{ $labels.severity }}'
            wakes: recovery
          annotations:
            summary: *cause
            description: *instruction
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastdeadlock{{ end }}'
            dashboard_url: *node
            incident: *id
            incident_url: *page
        - alert: HoldfastResourceExhaustion
          expr: |
            cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="resource_exhaustion"} > 0
          keep_firing_for: 1m
          labels:
            severity: '{{ $labels.severity }}'
            wakes: recovery
          annotations:
            summary: *cause
            description: *instruction
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastresourceexhaustion{{ end }}'
            dashboard_url: *node
            incident: *id
            incident_url: *page
        - alert: HoldfastSlowFollower
          expr: |
            cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="slow_follower"} > 0
          keep_firing_for: 1m
          labels:
            severity: '{{ $labels.severity }}'
            wakes: recovery
          annotations:
            summary: *cause
            description: *instruction
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastslowfollower{{ end }}'
            dashboard_url: *raft
            incident: *id
            incident_url: *page
        - alert: HoldfastServiceOutage
          expr: |
            cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="service_outage"} > 0
              or
            cluster_job_severity:holdfast_monitor_anomalies:last1h{kind=~"not_member|unplaceable_tasks", severity="critical"} > 0
          keep_firing_for: 1m
          labels:
            severity: '{{ $labels.severity }}'
            wakes: recovery
          annotations:
            summary: *cause
            description: *instruction
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastserviceoutage{{ end }}'
            dashboard_url: '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-overview?var-cluster={{ $labels.cluster | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
            incident: *id
            incident_url: *page
        - alert: HoldfastRunsAffected
          expr: |
            last_over_time(incident:holdfast_work[1h]) > 0
              and on (cluster, kind)
            (
              holdfast_monitor_open_incident{severity="warning", cause=~"runs_failing|tasks_failing|work_stalled|test_hangs|workers_differ"} == 1
                or
              (holdfast_monitor_open_incident{severity="warning", cause="bad_worker"} == 1 unless on (cluster) max_over_time(holdfast_workers_failing[2m]) > 0)
                or
              ALERTS{alertname="HoldfastRunsAffected", alertstate="firing"}
            )
          for: 15s
          keep_firing_for: 1m
          labels:
            severity: warning
          annotations:
            summary: *cause
            description: *instruction
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastrunsaffected{{ end }}'
            dashboard_url: '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-waiting?var-cluster={{ $labels.cluster | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
            incident: *id
            incident_url: *page
        - alert: HoldfastRecoveryDown
          expr: |
            cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="recovery_down"} > 0
          for: 45s
          keep_firing_for: 1m
          labels:
            severity: '{{ $labels.severity }}'
          annotations:
            summary: *cause
            description: *instruction
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastrecoverydown{{ end }}'
            dashboard_url: *recovery
            incident: *id
            incident_url: *page
        - alert: HoldfastBadReport
          expr: |
            cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="bad_report"} > 0
              unless on (cluster, node)
            (
              incident:holdfast_text{cause="keeps_crashing"}
                unless on (cluster, node)
              incident:holdfast_text{kind="bad_report", cause!~"keeps_crashing|"}
            )
          for: 45s
          keep_firing_for: 1m
          labels:
            severity: '{{ $labels.severity }}'
          annotations:
            summary: *cause
            description: *instruction
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastbadreport{{ end }}'
            dashboard_url: *node
            incident: *id
            incident_url: *page
    - name: holdfast-self-checks
      interval: 15s
      rules:
        - alert: HoldfastNodeStuck
          expr: |
            max by (cluster, job, instance, node, check) (
              holdfast_health_check{check=~"raft|log|apply", state="failing"}
                or on (cluster, job, node)
              (last_over_time(holdfast_health_check{check=~"raft|log|apply", state="failing"}[1h]) unless on (cluster, job, instance, node) instance:holdfast_retired)
            ) == 1
          for: 75s
          labels:
            severity: warning
            wakes: recovery
          annotations:
            summary: 'The {{ $labels.check }} thread of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} is stuck.'
            description: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} reports that its {{ $labels.check }} thread has been stuck in one operation for more than 10 seconds. Seen without the monitor.'
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastnodestuck{{ end }}'
            dashboard_url: *node
            incident_url: *incidents
        - alert: HoldfastIntegrityDamaged
          expr: |
            max by (cluster, job, instance, node, part) (
              holdfast_integrity_damaged
                or on (cluster, job, node)
              (last_over_time(holdfast_integrity_damaged[1h]) unless on (cluster, job, instance, node) instance:holdfast_retired)
            ) == 1
          for: 75s
          labels:
            severity: critical
            wakes: recovery
          annotations:
            summary: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has found damage in its {{ $labels.part }}.'
            description: 'The last check of the {{ $labels.part }} of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} found damage. Seen without the monitor.'
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastintegritydamaged{{ end }}'
            dashboard_url: *storage
            incident_url: *incidents
        - alert: HoldfastPeersCutOff
          expr: |
            count by (cluster, job, instance, node) (holdfast_peer_reachable == 0)
              unless on (cluster, job)
            (instance:holdfast_coordinator_up == 0 or ALERTS{alertname="HoldfastNoLeader"})
          for: 75s
          labels:
            severity: warning
          annotations:
            summary: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} does not reach {{ $value }} of its peers.'
            description: 'For a minute {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has had no connection to {{ $value }} of its peers, though every coordinator answers Prometheus. Seen without the monitor.'
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastpeerscutoff{{ end }}'
            dashboard_url: *raft
            incident_url: *incidents
        - alert: HoldfastFollowerLags
          expr: |
            max by (cluster, job, node) (
              label_replace(holdfast_peer_lag and holdfast_peer_reachable == 1, "node", "$1", "peer", "(.+)")
            ) > 1000
              unless on (cluster, node)
            max by (cluster, node) (holdfast_monitor_anomalies{kind=~"process_crash|slow_follower|resource_exhaustion"}) > 0
          for: 2m
          labels:
            severity: warning
          annotations:
            summary: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} is {{ $value }} log entries behind.'
            description: 'For 2 minutes {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has been more than 1,000 entries behind the leader; it is {{ $value }} now. Seen without the monitor.'
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastfollowerlags{{ end }}'
            dashboard_url: *raft
            incident_url: *incidents
        - alert: HoldfastStoreUnhealthy
          expr: |
            min by (cluster, job, instance, node) (
              holdfast_store_healthy
                or on (cluster, job, node)
              (last_over_time(holdfast_store_healthy[1h]) unless on (cluster, job, instance, node) instance:holdfast_retired)
            ) == 0
          for: 75s
          labels:
            severity: warning
            wakes: recovery
          annotations:
            summary: 'DuckDB of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} takes no writes.'
            description: 'For a minute the database of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has taken no writes. Tasks continue; finished tasks can''t be looked up there.'
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfaststoreunhealthy{{ end }}'
            dashboard_url: *storage
            incident_url: *incidents
        - alert: HoldfastStoreLags
          expr: |
            max by (cluster, job, instance, node) (holdfast_store_lag) > 100000
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: 'DuckDB of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} is {{ $value }} entries behind.'
            description: 'For 10 minutes the database of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has been more than 100,000 entries behind what is applied. The log can''t be shortened before it has caught up.'
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfaststorelags{{ end }}'
            dashboard_url: *storage
            incident_url: *incidents
        - alert: HoldfastClockOffset
          expr: |
            (
              max by (cluster, job, instance, node, peer) (abs(holdfast_peer_clock_offset_seconds)) > 0.25
                unless on (cluster)
              incident:holdfast_recent{kind=~"deadlock|slow_follower"}
            )
              or on (cluster)
            max by (cluster, job, node) (holdfast_monitor_anomalies{kind="clock_offset", severity!="info"}) > 0
          for: 75s
          labels:
            severity: warning
          annotations:
            summary: '{{ if $labels.peer }}The clocks of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} and {{ $labels.peer | reReplaceAll "[]@<]" "$0 " }} are {{ $value | printf "%.2f" }} s apart{{ else }}The monitor has found a wrong clock{{ end }}.'
            description: '{{ if $labels.peer }}For a minute the wall clocks of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} and {{ $labels.peer | reReplaceAll "[]@<]" "$0 " }} have been {{ $value | printf "%.2f" }} s apart, more than 0.25 s. Leases and elections do not use the wall clock; timestamps, logs and tokens do.{{ else }}A host whose clock is far off rejects valid certificates, and loses contact with the cluster. The incident names the clock.{{ end }}'
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastclockoffset{{ end }}'
            dashboard_url: *node
            incident_url: '{{ with or $externalLabels.cluster_view (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "cluster_view") }}{{ . }}/incidents{{ with printf "holdfast_monitor_open_incident{cluster=%q, cause=''clock_offset''}" $labels.cluster | query | sortByLabel "id" }}/{{ first . | label "id" | urlquery }}{{ end }}{{ end }}'
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: holdfast-operations
spec:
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
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: holdfast-resources
spec:
  groups:
    - name: holdfast-resources
      interval: 15s
      rules:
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
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: holdfast-slo
spec:
  groups:
    - name: holdfast-slo-samples
      interval: 5s
      rules:
        - record: cluster_job:holdfast_nodes_answering:count
          expr: |
            count by (cluster, job) (holdfast_raft_term)
              or
            0 * last_over_time(cluster_job:holdfast_nodes_answering:count[1h])
              and on (cluster, job) up
              or
            0 * last_over_time(cluster_job:holdfast_nodes_answering:count[1h])
              and on (cluster) (holdfast_monitor_service unless on (cluster) holdfast_raft_term)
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
        - record: cluster:holdfast_monitor_not_serving:ratio
          expr: |
            min by (cluster) (
              sum without (state) (instance_state:holdfast_monitor_service_seconds:rate{state="not_serving"})
                /
              (sum without (state) (instance_state:holdfast_monitor_service_seconds:rate) > 0)
            )
        - record: cluster_job:holdfast_outage:ratio
          expr: |
            (0 * (min_over_time(cluster_job:holdfast_submissions_accepted:rate[30s]) > 0) and on (cluster) cluster:holdfast_monitor_not_serving:ratio == 1)
              or
            (0 * cluster_job:holdfast_nodes_answering:count + on (cluster) group_left () cluster:holdfast_monitor_not_serving:ratio)
              or
            (1 - max by (cluster, job) (holdfast_raft_has_leader))
              or
            (cluster_job:holdfast_nodes_answering:count == bool 0)
        - record: cluster_job:holdfast_writes:rate
          expr: |
            sum by (cluster, job) (cluster_job_code:holdfast_submissions:rate)
              and max_over_time(cluster_job:holdfast_outage:ratio[10s]) == 0
              or
            0 * cluster_job:holdfast_outage:ratio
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
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: holdfast-work
spec:
  groups:
    - name: holdfast-work
      interval: 15s
      rules:
        - record: cluster_job:holdfast_tasks_submitted:rate5m
          expr: |
            max by (cluster, job) (rate(holdfast_tasks_submitted_total[5m]))
        - record: cluster_job_reason:holdfast_tasks_failed:rate5m
          expr: |
            max by (cluster, job, reason) (rate(holdfast_tasks_failed_total[5m]))
        - record: cluster_job:holdfast_task_starts_late:ratio_rate1h
          expr: |
            1 -
            max by (cluster, job) (sum by (cluster, job, instance) (rate(holdfast_task_queue_wait_seconds_bucket{le=~"120(\\.0)?"}[1h])))
              /
            max by (cluster, job) (sum by (cluster, job, instance) (rate(holdfast_task_queue_wait_seconds_count[1h])))
        - alert: HoldfastNoWorkers
          expr: |
            max by (cluster, job) (holdfast_tasks{state="pending"}) > 0
              unless
            max by (cluster, job) (holdfast_tasks_waiting) == 0
              unless
            max by (cluster, job) (holdfast_workers{state=~"active|busy"}) > 0
          for: 2m
          labels:
            severity: warning
          annotations:
            summary: 'Tasks are waiting, and no worker is running.'
            description: '{{ $value }} tasks of job {{ $labels.job }} have waited for 2 minutes, and no worker is running.'
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastnoworkers{{ end }}'
            dashboard_url: &waiting '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-waiting?var-cluster={{ $labels.cluster | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
            incident_url: '{{ with or $externalLabels.cluster_view (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "cluster_view") }}{{ . }}/incidents{{ with printf "holdfast_monitor_open_incident{cluster=%q, cause=''no_workers''}" $labels.cluster | query | sortByLabel "id" }}/{{ first . | label "id" | urlquery }}{{ end }}{{ end }}'
        - alert: HoldfastTasksUnplaceable
          expr: |
            max by (cluster, job, requirement) (holdfast_tasks_unplaceable)
              and on (cluster, job)
            max by (cluster, job) (holdfast_workers{state=~"active|busy"}) > 0
          for: 2m
          labels:
            severity: warning
          annotations:
            summary: 'No worker can take tasks that need {{ $labels.requirement | reReplaceAll "[]@<]|:/" "$0 " }}.'
            description: '{{ $value }} tasks of job {{ $labels.job }} have waited for 2 minutes for a worker with {{ $labels.requirement | reReplaceAll "[]@<]|:/" "$0 " }}. No running worker has that: they wait until one comes.'
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfasttasksunplaceable{{ end }}'
            dashboard_url: *waiting
            incident_url: '{{ with or $externalLabels.cluster_view (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "cluster_view") }}{{ . }}/incidents{{ with printf "holdfast_monitor_open_incident{cluster=%q, cause=''unplaceable_tasks''}" $labels.cluster | query | sortByLabel "id" }}/{{ first . | label "id" | urlquery }}{{ end }}{{ end }}'
        - alert: HoldfastBacklogGrows
          expr: |
            (
              max by (cluster, job) (holdfast_tasks_waiting{reason="free_slot"})
                >
              max by (cluster, job) (holdfast_tasks_waiting{reason="free_slot"} offset 2m)
            )
              and
            max by (cluster, job) (holdfast_tasks_oldest_pending_seconds) > 60
          for: 2m
          labels:
            severity: info
          annotations:
            summary: 'Tasks arrive faster than workers finish them.'
            description: '{{ $value }} tasks of job {{ $labels.job }} wait for a free slot, and for 4 minutes their number has grown. Every worker that could take them is busy: start more workers, or find out what holds them up.'
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastbackloggrows{{ end }}'
            dashboard_url: *waiting
            incident_url: &incidents '{{ with or $externalLabels.cluster_view (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "cluster_view") }}{{ . }}/incidents{{ end }}'
        - alert: HoldfastTasksStartLate
          expr: |
            cluster_job:holdfast_task_starts_late:ratio_rate1h > 0.05
              and
            max by (cluster, job) (sum by (cluster, job, instance) (increase(holdfast_task_queue_wait_seconds_count[1h]))) >= 100
          for: 1h
          labels:
            severity: info
          annotations:
            summary: 'Tasks wait long for a worker.'
            description: '{{ $value | humanizePercentage }} of the tasks that job {{ $labels.job }} started within the last hour had waited for more than 2 minutes; the objective allows 5 %. More slots would shorten the runs.'
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfasttasksstartlate{{ end }}'
            dashboard_url: *waiting
            incident_url: *incidents
        - alert: HoldfastWorkerFails
          expr: |
            max by (cluster, job, worker) (holdfast_workers_failing) > 0
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: 'Worker {{ $labels.worker | reReplaceAll "[]@<]|:/" "$0 " }} fails what its peers pass.'
            description: '{{ $value }} tasks have failed on worker {{ $labels.worker | reReplaceAll "[]@<]|:/" "$0 " }}, while other workers passed tasks like them. `holdfast workers list` says whether it is held. Look at its host: a variable, a service or a package differs from the other hosts.'
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastworkerfails{{ end }}'
            dashboard_url: *waiting
            incident_url: '{{ with or $externalLabels.cluster_view (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "cluster_view") }}{{ . }}/incidents{{ with printf "holdfast_monitor_open_incident{cluster=%q, cause=''bad_worker''}" $labels.cluster | query | sortByLabel "id" }}/{{ first . | label "id" | urlquery }}{{ end }}{{ end }}'
        - alert: HoldfastWorkerHeld
          expr: |
            max by (cluster, job, worker) (holdfast_workers_held) > 0
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: 'Worker {{ $labels.worker | reReplaceAll "[]@<]|:/" "$0 " }} can''t run what other workers can.'
            description: 'A program, a directory or disk space is missing on the host of worker {{ $labels.worker | reReplaceAll "[]@<]|:/" "$0 " }}. It gets no tasks; they run elsewhere. `holdfast doctor` says what it could not run.'
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastworkerheld{{ end }}'
            dashboard_url: *waiting
            incident_url: '{{ with or $externalLabels.cluster_view (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "cluster_view") }}{{ . }}/incidents{{ with printf "holdfast_monitor_open_incident{cluster=%q, cause=''worker_held''}" $labels.cluster | query | sortByLabel "id" }}/{{ first . | label "id" | urlquery }}{{ end }}{{ end }}'
        - record: project:holdfast_red
          expr: |
            group by (cluster, job, project, id, summary, evidence, instruction) (holdfast_monitor_red_project)
              or on (cluster, project)
            (
              project:holdfast_red
                and on (cluster) last_over_time(holdfast_monitor_nodes{state="reporting"}[1d])
                unless on (cluster) holdfast_monitor_nodes{state="reporting"} > 0
            )
        - alert: HoldfastProjectRed
          expr: |
            group by (cluster, job, project) (project:holdfast_red)
          keep_firing_for: 2m
          labels:
            severity: warning
          annotations:
            summary: '{{ printf "project:holdfast_red{cluster=%q, project=%q}" $labels.cluster $labels.project | query | sortByLabel "id" | first | label "summary" }}'
            description: |-
              {{ with printf "project:holdfast_red{cluster=%q, project=%q}" $labels.cluster $labels.project | query | sortByLabel "id" | first -}}
              Evidence  {{ .Labels.evidence }}
              Do this   {{ .Labels.instruction }}{{ end }}
            runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastprojectred{{ end }}'
            dashboard_url: *waiting
            incident: '{{ printf "project:holdfast_red{cluster=%q, project=%q}" $labels.cluster $labels.project | query | sortByLabel "id" | first | label "id" }}'
            incident_url: '{{ with or $externalLabels.cluster_view (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "cluster_view") }}{{ . }}/incidents{{ with printf "project:holdfast_red{cluster=%q, project=%q}" $labels.cluster $labels.project | query | sortByLabel "id" | first | label "id" }}/{{ urlquery . }}{{ end }}{{ end }}'
