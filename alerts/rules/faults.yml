# The monitor's incidents, the alert that wakes the recovery daemon, and the fallback for a dead monitor.
#
# The monitor makes the diagnosis, and decides when an incident's alerts begin and end. They keep their labels until the
# all-clear.
#
# Silence is not health: a dead monitor's last word keeps an alert firing for an hour, or until a monitor exports 0.
# Likewise, a node that died with a damaged log still has one, until it answers at any address or leaves the cluster.
#
# In all rule files, `reReplaceAll … "$0 "` keeps a name from becoming a mention or a link in a chat. The monitor does
# that for evidence and instructions.
groups:
  - name: holdfast-faults
    interval: 5s
    rules:
      # Severity info is news. The kinds that are left out have HoldfastRunsAffected, or alerts on the nodes' own
      # metrics, but critical unplaceable_tasks, such as lost workers, is an outage.
      - record: incident:holdfast_open
        expr: |
          max by (cluster, job, node, kind, severity) (
            holdfast_monitor_anomalies{severity!="info", kind!~"clock_offset|forgotten_voter|unplaceable_tasks|worker_held"}
              or
            holdfast_monitor_anomalies{severity="critical", kind="unplaceable_tasks"}
          )

      # Stands in for holdfast_monitor_alert, which monitors up to 0.4.0 lack. It is 0 during a repair, unless the incident
      # has been critical for 5 minutes. Once one cause of an outage needs an operator, all its causes count.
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

      # An incident that comes and goes, or keeps changing its severity, would never last long enough: its gaps are bridged.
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

      # Incidents about work are kept apart, because their warnings must not wake a daemon or explain a node's alerts.
      - record: incident:holdfast_work
        expr: |
          max by (cluster, job, kind) (
            holdfast_monitor_alert{kind=~"unplaceable_tasks|worker_held"} > 0
              or
            holdfast_monitor_anomalies{severity!="info", kind=~"unplaceable_tasks|worker_held"}
          )

      # The rule reads its own last result, so that the latest texts outlive the monitor.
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

      # Monitors that answer and have not stalled.
      - record: cluster:holdfast_monitors_watching
        expr: |
          count by (cluster) (
            holdfast_monitor_round_duration_seconds_count unless rate(holdfast_monitor_round_duration_seconds_count[2m]) == 0
          )

      # No sign comes from a rule of another group, which would cost an evaluation interval.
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
        # A node that is repaired and fails again between two scrapes shows no new sign. So while any sign lasts, the
        # sign `reminder` begins and ends in turn, and either wakes the daemon.
        expr: |
          sign:holdfast_trouble
            or
          (
            label_replace(group by (cluster) (sign:holdfast_trouble), "sign", "reminder", "", "")
              unless on (cluster, sign)
            ALERTS{alertname="HoldfastWakeUp"}
          )
        labels:
          # Not `info`, which kube-prometheus inhibits.
          severity: none
          wakes: recovery
        annotations:
          summary: 'The recovery daemon should look at the cluster.'
          description: 'This alert is for the recovery daemon only. It also fires during a planned restart.'
          runbook_url: '{{ with or $externalLabels.runbooks (query "cluster:holdfast_links{runbooks!=''''} or on () vector(0)" | first | label "runbooks") }}{{ . }}#holdfastwakeup{{ end }}'
          dashboard_url: &recovery '{{ with or $externalLabels.grafana (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "grafana") }}{{ . }}/d/holdfast-recovery?var-cluster={{ $labels.cluster | urlquery }}&from={{ printf "1000 * (min(holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=%q, node=%q}) - 600 or vector(time() - 3600))" $labels.cluster $labels.kind $labels.node | query | first | value | printf "%.0f" }}&to=now{{ end }}'
          incident_url: &incidents '{{ with or $externalLabels.cluster_view (printf "cluster:holdfast_links{cluster=%q} or on () vector(0)" $labels.cluster | query | first | label "cluster_view") }}{{ . }}/incidents{{ end }}'

      # Incidents that explain other alerts. They outlast their end by two minutes, as a scraped symptom may.
      - record: incident:holdfast_recent
        expr: |
          max_over_time(incident:holdfast_open[2m]) > 0 and on (cluster) cluster:holdfast_monitors_watching

      # One project's runs may get no verdict while the cluster serves the others. That must hide no alert about a node.
      - record: cluster:holdfast_outage
        expr: |
          group by (cluster) (incident:holdfast_open{severity="critical", kind!~"recovery_down|bad_report"} > 0)
            unless on (cluster)
          holdfast_monitor_service{state=~"serving.*"} == 1
            or
          group by (cluster) (incident:holdfast_open{kind="unplaceable_tasks"} > 0)
            unless on (cluster)
          holdfast_monitor_open_incident{cause="runs_failing", severity="critical"}

      # A daemon's alert keeps the kind and the node with which it began. So this rule reads its own last result, and
      # remembers all that an incident has had.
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
        # One alert for each incident and severity, and one for each subject that `covers` names.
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
        # A monitor up to 0.4.0 ends an alert when its severity changes. It must keep firing until the new one does.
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
        # Also the outages whose kind has no incident alert of its own.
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
        # Only causes without an alert of their own begin it: a worker that is proven bad has HoldfastWorkerFails. It then
        # lasts as long as any incident of its kind, so that another cause or severity is no all-clear.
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
        # A node that only keeps crashing has HoldfastCrashLoop.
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

  # The fallback: what the nodes report of themselves.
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
        # A node that answers late also seems to have a wrong clock. One whose clock makes it reject its peers'
        # certificates has no link to measure on, so only the monitor knows of it.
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
