# Alertmanager for Holdfast: the first sign of trouble wakes the recovery daemon, and people get one notification for
# each incident that needs them.
#
# Put the addresses of your own daemon, of your own people and of your dead man's switch in. The
# daemon's bearer token is the one in its webhook_token_file.
global:
  resolve_timeout: 2m

route:
  receiver: people
  group_by: [cluster, alertname]
  group_wait: 30s
  group_interval: 5m
  repeat_interval: 4h
  routes:
    # Always firing. It goes to an outside service that alerts an operator when it stops arriving.
    - receiver: dead-mans-switch
      matchers:
        - alertname="HoldfastWatchdog"
      group_wait: 0s
      group_interval: 1m
      # Shorter than group_interval, or every second turn is skipped.
      repeat_interval: 50s
    # For the daemon only. The short interval lets a second fault through right after the first.
    - receiver: recovery
      matchers:
        - alertname="HoldfastWakeUp"
      group_wait: 0s
      group_interval: 1s
      repeat_interval: 5m
    # It only inhibits.
    - receiver: nobody
      matchers:
        - alertname="HoldfastDiagnosed"
    # Automation: woken at once; the alert is also sent to the operators (continue).
    - receiver: recovery
      matchers:
        - wakes="recovery"
      group_by: [cluster, alertname, instance, node]
      group_wait: 0s
      group_interval: 30s
      repeat_interval: 5m
      continue: true
    # Incidents, from the rules or from the daemon. One of these kinds can span several nodes.
    - matchers:
        - kind=~"network_partition|split_brain|state_divergence|term_divergence|service_outage"
      group_by: [cluster, alertname, kind]
      routes: &by-urgency
        # The daemon may see an incident before Prometheus does: HoldfastDiagnosed needs the time to arrive.
        - receiver: people-urgent
          matchers:
            - alertname="HoldfastNeedsOperator"
            - severity="critical"
          group_wait: 20s
          group_interval: 1m
          repeat_interval: 1h
        - &urgent
          receiver: people-urgent
          matchers:
            - severity="critical"
          group_wait: 10s
          # Also the longest that an alert waits after its inhibition has ended.
          group_interval: 1m
          repeat_interval: 1h
    # With the other kinds, each node is an incident.
    - matchers:
        - kind!=""
      group_by: [cluster, alertname, kind, node]
      routes: *by-urgency
    - *urgent
    - receiver: people
      matchers:
        - severity="info"
      group_wait: 5m
      repeat_interval: 24h
    # An alert that matched the automation and went on would otherwise stop there.
    - receiver: people

receivers:
  - name: nobody
  - name: dead-mans-switch
    webhook_configs:
      - url: http://127.0.0.1:9095/alive
        send_resolved: false
  - name: recovery
    webhook_configs:
      - url: http://127.0.0.1:8070/alertmanager
        send_resolved: true
        # All of them, so that the daemon can tell new ones from repetitions.
        max_alerts: 0
        http_config:
          authorization:
            type: Bearer
            credentials_file: /etc/holdfast/webhook_token
  - name: people
    webhook_configs:
      - url: http://127.0.0.1:9095/people
  - name: people-urgent
    webhook_configs:
      - url: http://127.0.0.1:9095/people-urgent

# The monitor folds symptoms into causes, so no incident inhibits another. These rules keep one incident from being
# reported by several sources. None of them may match HoldfastWakeUp.
inhibit_rules:
  # The daemon's own alert is for incidents that the monitor does not report, and has not reported before it died.
  - source_matchers: [alertname="HoldfastDiagnosed"]
    target_matchers: [alertname="HoldfastNeedsOperator"]
    equal: [cluster, kind, node]
  - source_matchers: [alertname!="HoldfastNeedsOperator", kind!=""]
    target_matchers: [alertname="HoldfastNeedsOperator"]
    equal: [cluster, kind, node, severity]
  - source_matchers: [kind!="", severity="critical"]
    target_matchers: [kind!="", severity="warning"]
    equal: [cluster, alertname, kind, node]
  # An incident inhibits the fallback rules. Its own alert is not the source: that is silent during a repair, and
  # outlives the monitor.
  - source_matchers: [alertname="HoldfastDiagnosed", incident_severity="critical", kind!~"recovery_.*|bad_report"]
    target_matchers: &outage [alertname=~"Holdfast(NoLeader|InsufficientMembers|Write.*|NoWorkers)"]
    equal: [cluster]
  - source_matchers: [alertname="HoldfastNeedsOperator", severity="critical", kind!~"recovery_.*|bad_report"]
    target_matchers: *outage
    equal: [cluster]
  - source_matchers: [&incident alertname=~"HoldfastDiagnosed|HoldfastNeedsOperator", kind!~"recovery_.*|bad_report"]
    target_matchers: [alertname=~"Holdfast(NodeNotServing|NodeStuck|IntegrityDamaged|Store.*|FollowerLags|LogSync.*)"]
    equal: [cluster, node]
  - source_matchers: [*incident, kind="resource_exhaustion"]
    target_matchers: [alertname=~"Holdfast(Disk.*|MemoryHigh|DescriptorsHigh|ConnectionsRefused|SnapshotsFail|LogLinesLost)"]
    equal: [cluster, node]
  - source_matchers: [*incident, kind="log_corruption"]
    target_matchers: [alertname=~"Holdfast(DiskAtFloor|SnapshotsFail)"]
    equal: [cluster, node]
  # These are reported by the other nodes, or name no node.
  - source_matchers: [*incident, kind=~"process_crash|deadlock|network_partition|split_brain|term_divergence|log_corruption|resource_exhaustion"]
    target_matchers: [alertname=~"Holdfast(MembersDown|PeersCutOff|TooManyLeaderChanges)"]
    equal: [cluster]
  # A node that answers late also seems to have a wrong clock.
  - source_matchers: [*incident, kind=~"deadlock|slow_follower"]
    target_matchers: [alertname=~"Holdfast(PeerRttHigh|ClockOffset|WriteLatency.*)"]
    equal: [cluster]
  - source_matchers: [*incident, kind="recovery_down"]
    target_matchers: [alertname=~"HoldfastRecovery(Gone|Stalled)"]
    equal: [cluster]
  - source_matchers: [*incident, kind="recovery_halted"]
    target_matchers: [alertname="HoldfastRecoveryHalted"]
    equal: [cluster]
  - source_matchers: [*incident, kind="forgotten_voter"]
    target_matchers: [alertname="HoldfastMemberForgotten"]
    equal: [cluster]
  # Among the fallback rules: without a leader, writes fail and tasks wait.
  - source_matchers: [alertname="HoldfastNoLeader"]
    target_matchers: [alertname=~"Holdfast(InsufficientMembers|MembersDown|PeersCutOff|Write.*|NoWorkers|TooManyLeaderChanges)"]
    equal: [cluster]
  # The worse one says it all.
  - source_matchers: [alertname="HoldfastDiskAtFloor"]
    target_matchers: [alertname=~"HoldfastDiskNearlyFull|HoldfastDiskFillsUp"]
    equal: [cluster, instance]
  - source_matchers: [alertname="HoldfastDiskNearlyFull"]
    target_matchers: [alertname="HoldfastDiskFillsUp"]
    equal: [cluster, instance]
  - source_matchers: [alertname="HoldfastLogSyncVerySlow"]
    target_matchers: [alertname="HoldfastLogSyncSlow"]
    equal: [cluster, instance]
  - source_matchers: [alertname="HoldfastCertificateExpiresNow"]
    target_matchers: [alertname="HoldfastCertificateExpires"]
    equal: [cluster, instance]
  - source_matchers: [alertname="HoldfastWriteErrorsBurnFast"]
    target_matchers: [alertname="HoldfastWriteErrorsBurnSlow"]
    equal: [cluster]
  - source_matchers: [alertname="HoldfastWriteLatencyBurnFast"]
    target_matchers: [alertname="HoldfastWriteLatencyBurnSlow"]
    equal: [cluster]
