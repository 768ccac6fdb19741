# The monitor's incidents, the alert that wakes the recovery daemon, and the fallback for a dead monitor.
#
# The monitor makes the diagnosis: an incident's alert has its severity, cause and instruction. It fires only if no
# recovery daemon has the incident in hand; `for` gives a daemon the time to wake up and say so.
#
# Silence is not health: a dead monitor's last word keeps an alert firing for an hour, or until a monitor exports 0.
# Likewise, a node that died with a damaged log still has a damaged log.
#
# In all rule files, `reReplaceAll … "$0 "` keeps a name from becoming a mention or a link in a chat. The monitor does
# that for evidence and instructions.
groups:
  - name: holdfast-faults
    rules:
      # Severity info is news. The kinds that are left out have alerts on the nodes' own metrics.
      - record: incident:holdfast_open
        expr: |
          max by (cluster, job, node, kind, severity) (
            holdfast_monitor_anomalies{severity!="info", kind!~"clock_offset|forgotten_voter|unplaceable_tasks|worker_held"}
          )

      # 0 during a repair, unless the incident has been critical for 5 minutes.
      - record: incident:holdfast_unattended
        expr: |
          (incident:holdfast_open unless on (cluster, kind, node) holdfast_monitor_repairing == 1)
            or
          (incident:holdfast_open{severity="critical"} and min_over_time(incident:holdfast_open[5m]) > 0 and incident:holdfast_open offset 5m)
            or
          0 * incident:holdfast_open

      # An incident that comes and goes, or keeps changing its severity, would never outlast `for`: its gaps are bridged.
      - record: cluster_job_severity:holdfast_monitor_anomalies:last1h
        expr: |
          (
            max_over_time(incident:holdfast_unattended[1m]) and resets(incident:holdfast_unattended[5m]) >= 3
              unless on (cluster, kind, node)
            last_over_time(holdfast_monitor_repairing[5m])
          )
            or
          last_over_time(incident:holdfast_unattended[1h])

      # The rule reads its own last result, so that the latest texts outlive the monitor.
      - record: incident:holdfast_text
        expr: |
          max by (cluster, kind, node, cause, instruction, evidence) (holdfast_monitor_incident > 0 or holdfast_monitor_evidence)
            or on (cluster, kind, node)
          (incident:holdfast_text and on (cluster, kind, node) cluster_job_severity:holdfast_monitor_anomalies:last1h > 0)

      # Monitors that answer and have not stalled.
      - record: cluster:holdfast_monitors_watching
        expr: |
          count by (cluster) (
            holdfast_monitor_round_duration_seconds_count unless rate(holdfast_monitor_round_duration_seconds_count[2m]) == 0
          )

      # It reads no rule of another group, which would cost an evaluation interval.
      - record: sign:holdfast_trouble
        expr: |
          group by (cluster, instance, node, peer, sign) (
            label_replace(incident:holdfast_open{kind!~"recovery_down|bad_report"} > 0, "sign", "$1", "kind", "(.+)")
              or label_replace(up == 0 and on (cluster, job, instance) last_over_time(holdfast_raft_term[1h]), "sign", "down", "", "")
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
          severity: info
          wakes: recovery
        annotations:
          summary: 'The recovery daemon should look at the cluster.'
          description: 'This alert is for the recovery daemon only. It also fires during a planned restart.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastwakeup'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-recovery?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: &incident '{{ with $externalLabels.cluster_view }}{{ . }}/incidents{{ $node := "" }}{{ with $labels.node }}{{ $node = printf ", node=%q" . }}{{ end }}{{ with query (printf "topk(1, holdfast_monitor_incident_start_timestamp_seconds{cluster=%q, kind=~%q%s})" $labels.cluster (or $labels.kind ".*") $node) }}/{{ first . | label "id" | urlquery }}{{ end }}{{ end }}'

      - alert: HoldfastDiagnosed
        # It outlasts the incident by a minute, as symptoms may, but it ends with the monitor.
        expr: |
          label_replace(max_over_time(incident:holdfast_open[1m]) > 0, "incident_severity", "$1", "severity", "(.+)")
            and on (cluster)
          cluster:holdfast_monitors_watching
        labels:
          severity: info
        annotations:
          summary: 'A working monitor has named an incident.'
          description: 'This alert is sent to no one. It inhibits the alerts that would report the same incident again.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastdiagnosed'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-recovery?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastProcessCrash
        expr: |
          cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="process_crash"} > 0
        for: 15s
        # When the severity changes, the old alert keeps firing until the new one does, so that no "resolved" is sent.
        keep_firing_for: 1m
        labels:
          severity: '{{ $labels.severity }}'
          wakes: recovery
        annotations:
          summary: &cause '{{ $labels.kind | reReplaceAll "_" " " | title }}{{ with $labels.node }} on {{ . | reReplaceAll "[]@<]" "$0 " }}{{ end }}{{ range query (printf "incident:holdfast_text{cluster=%q, kind=%q, node=%q, cause!=''''}" $labels.cluster $labels.kind $labels.node) | sortByLabel "cause" }}: {{ .Labels.cause | reReplaceAll "_" " " }}{{ end }}.'
          description: &instruction '{{ range query (printf "incident:holdfast_text{cluster=%q, kind=%q, node=%q, cause!=''''}" $labels.cluster $labels.kind $labels.node) | sortByLabel "cause" }}{{ .Labels.instruction }}{{ "\n" }}{{ end }}{{ range query (printf "incident:holdfast_text{cluster=%q, kind=%q, node=%q, evidence!=''''}" $labels.cluster $labels.kind $labels.node) | sortByLabel "evidence" }}Seen: {{ .Labels.evidence }}.{{ end }}'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastprocesscrash'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-node?var-cluster={{ $labels.cluster | urlquery }}&var-node={{ $labels.node | urlquery }}'
          incident_url: *incident

      - alert: HoldfastNetworkPartition
        expr: |
          cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="network_partition"} > 0
        for: 15s
        keep_firing_for: 1m
        labels:
          severity: '{{ $labels.severity }}'
          wakes: recovery
        annotations:
          summary: *cause
          description: *instruction
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastnetworkpartition'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-raft?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastDatabaseCorruption
        expr: |
          cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="database_corruption"} > 0
        for: 15s
        keep_firing_for: 1m
        labels:
          severity: '{{ $labels.severity }}'
          wakes: recovery
        annotations:
          summary: *cause
          description: *instruction
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastdatabasecorruption'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-storage?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastLogCorruption
        expr: |
          cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="log_corruption"} > 0
        for: 15s
        keep_firing_for: 1m
        labels:
          severity: '{{ $labels.severity }}'
          wakes: recovery
        annotations:
          summary: *cause
          description: *instruction
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastlogcorruption'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-storage?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastSplitBrain
        expr: |
          cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="split_brain"} > 0
        for: 15s
        keep_firing_for: 1m
        labels:
          severity: '{{ $labels.severity }}'
          wakes: recovery
        annotations:
          summary: *cause
          description: *instruction
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastsplitbrain'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-raft?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastTermDivergence
        expr: |
          cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="term_divergence"} > 0
        for: 15s
        # A starved host causes elections now and then: that is one page.
        keep_firing_for: 10m
        labels:
          severity: '{{ $labels.severity }}'
          wakes: recovery
        annotations:
          summary: *cause
          description: *instruction
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfasttermdivergence'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-raft?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastStateDivergence
        expr: |
          cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="state_divergence"} > 0
        for: 15s
        keep_firing_for: 1m
        labels:
          severity: '{{ $labels.severity }}'
          wakes: recovery
        annotations:
          summary: *cause
          description: *instruction
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfaststatedivergence'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-storage?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastDeadlock
        expr: |
          cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="deadlock"} > 0
        for: 15s
        # A sick node comes and goes: that is one page.
        keep_firing_for: 5m
        labels:
          severity: '{{ $labels.severity }}'
          wakes: recovery
        annotations:
          summary: *cause
          description: *instruction
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastdeadlock'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-node?var-cluster={{ $labels.cluster | urlquery }}&var-node={{ $labels.node | urlquery }}'
          incident_url: *incident

      - alert: HoldfastResourceExhaustion
        expr: |
          cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="resource_exhaustion"} > 0
        for: 15s
        keep_firing_for: 1m
        labels:
          severity: '{{ $labels.severity }}'
          wakes: recovery
        annotations:
          summary: *cause
          description: *instruction
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastresourceexhaustion'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-node?var-cluster={{ $labels.cluster | urlquery }}&var-node={{ $labels.node | urlquery }}'
          incident_url: *incident

      - alert: HoldfastSlowFollower
        expr: |
          cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="slow_follower"} > 0
        for: 15s
        # A sick node comes and goes: that is one page.
        keep_firing_for: 5m
        labels:
          severity: '{{ $labels.severity }}'
          wakes: recovery
        annotations:
          summary: *cause
          description: *instruction
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastslowfollower'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-raft?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastServiceOutage
        expr: |
          cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="service_outage"} > 0
        for: 15s
        keep_firing_for: 1m
        labels:
          severity: '{{ $labels.severity }}'
          wakes: recovery
        annotations:
          summary: 'The cluster is not serving; the cause is unknown.'
          description: *instruction
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastserviceoutage'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-overview?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastRecoveryDown
        expr: |
          cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="recovery_down"} > 0
        for: 1m
        keep_firing_for: 1m
        labels:
          severity: '{{ $labels.severity }}'
        annotations:
          summary: 'Nothing repairs this cluster.'
          description: *instruction
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastrecoverydown'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-recovery?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastBadReport
        expr: |
          cluster_job_severity:holdfast_monitor_anomalies:last1h{kind="bad_report"} > 0
        for: 1m
        keep_firing_for: 1m
        labels:
          severity: '{{ $labels.severity }}'
        annotations:
          summary: 'The monitor cannot read the report of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }}.'
          description: *instruction
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastbadreport'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-node?var-cluster={{ $labels.cluster | urlquery }}&var-node={{ $labels.node | urlquery }}'
          incident_url: *incident

      # The fallback: what the nodes report of themselves.
      - alert: HoldfastNodeStuck
        expr: |
          max by (cluster, job, instance, node, check) (
            last_over_time(holdfast_health_check{check=~"raft|log|apply", state="failing"}[1h])
          ) == 1
        for: 15s
        labels:
          severity: warning
          wakes: recovery
        annotations:
          summary: 'The {{ $labels.check }} thread of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} stands still.'
          description: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} says itself that its {{ $labels.check }} thread has been in one piece of work for more than 10 seconds. Seen without the monitor.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastnodestuck'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-node?var-cluster={{ $labels.cluster | urlquery }}&var-node={{ $labels.node | urlquery }}'
          incident_url: *incident

      - alert: HoldfastIntegrityDamaged
        expr: |
          max by (cluster, job, instance, node, part) (last_over_time(holdfast_integrity_damaged[1h])) == 1
        for: 30s
        labels:
          severity: critical
          wakes: recovery
        annotations:
          summary: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has found damage in its {{ $labels.part }}.'
          description: 'The last check of the {{ $labels.part }} of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} found damage. Seen without the monitor.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastintegritydamaged'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-storage?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastPeersCutOff
        expr: |
          count by (cluster, job, instance, node) (holdfast_peer_reachable == 0)
            unless on (cluster, job)
          count by (cluster, job) (up == 0 and on (cluster, job, instance) last_over_time(holdfast_raft_term[7d]))
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.node | reReplaceAll "[]@<]" "$0 " }} does not reach {{ $value }} of its peers.'
          description: 'For a minute {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has had no connection to {{ $value }} of its peers, though every coordinator answers Prometheus. Seen without the monitor.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastpeerscutoff'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-raft?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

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
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastfollowerlags'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-raft?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastStoreUnhealthy
        expr: |
          min by (cluster, job, instance, node) (last_over_time(holdfast_store_healthy[1h])) == 0
        for: 1m
        labels:
          severity: warning
          wakes: recovery
        annotations:
          summary: 'DuckDB of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} takes no writes.'
          description: 'For a minute the database of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has taken no writes. Tasks go on; finished tasks can''t be looked up there.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfaststoreunhealthy'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-storage?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastStoreLags
        expr: |
          max by (cluster, job, instance, node) (holdfast_store_lag) > 100000
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'DuckDB of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} is {{ $value }} entries behind.'
          description: 'For 10 minutes the database of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} has been more than 100,000 entries behind what is applied. The log can''t be shortened before it has caught up.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfaststorelags'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-storage?var-cluster={{ $labels.cluster | urlquery }}'
          incident_url: *incident

      - alert: HoldfastClockOffset
        expr: |
          max by (cluster, job, instance, node, peer) (abs(holdfast_peer_clock_offset_seconds)) > 0.25
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'The clocks of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} and {{ $labels.peer | reReplaceAll "[]@<]" "$0 " }} are {{ $value | printf "%.2f" }} s apart.'
          description: 'For a minute the wall clocks of {{ $labels.node | reReplaceAll "[]@<]" "$0 " }} and {{ $labels.peer | reReplaceAll "[]@<]" "$0 " }} have been {{ $value | printf "%.2f" }} s apart, more than 0.25 s. Leases and elections do not use the wall clock; timestamps, logs and tokens do.'
          runbook_url: '{{ or $externalLabels.runbooks "docs/runbooks.md" }}#holdfastclockoffset'
          dashboard_url: '{{ $externalLabels.grafana }}/d/holdfast-node?var-cluster={{ $labels.cluster | urlquery }}&var-node={{ $labels.node | urlquery }}'
          incident_url: *incident
