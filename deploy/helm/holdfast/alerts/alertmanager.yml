# Alertmanager for Holdfast: the first sign of trouble wakes the recovery daemon, and people get one notification for
# each outage, and for each other incident that needs them.
#
# Put the addresses of your own daemon, of your own people and of your dead man's switch in. The
# daemon's bearer token is the one in its webhook_token_file.
global:
  resolve_timeout: 2m

templates:
  - holdfast.tmpl

route:
  receiver: people
  routes:
    # Holdfast's alerts, and no others. In a shared Alertmanager, make this the first route.
    - receiver: people
      matchers:
        - alertname=~"Holdfast.+"
      group_by: [cluster, alertname]
      group_wait: 30s
      group_interval: 5m
      repeat_interval: 4h
      routes:
        # Always firing. The daemons take it as proof that alerts get through.
        - receiver: recovery
          matchers:
            - alertname="HoldfastWatchdog"
          group_wait: 0s
          group_interval: 10s
          repeat_interval: 5s
          continue: true
        # It also goes to an outside service that alerts an operator when it stops arriving.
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
        - receiver: people-urgent
          matchers:
            - severity="critical"
          group_wait: 10s
          # Also the longest that an alert waits after its inhibition has ended.
          group_interval: 1m
          repeat_interval: 1h
          routes:
            # The daemon's own alert waits for the monitor's, which takes up to a scrape interval longer to arrive.
            - matchers:
                - alertname="HoldfastNeedsOperator"
              group_wait: 75s
            # Each path of each drill is a notification of its own.
            - matchers:
                - alertname="HoldfastDrill"
              group_by: [cluster, drill, via]
            # An outage is one notification, however many nodes and causes it has.
            - matchers:
                - kind!=""
              group_by: [cluster]
            - matchers:
                - alertname=~"HoldfastNoLeader|HoldfastInsufficientMembers"
              group_by: [cluster]
        - matchers:
            - alertname="HoldfastDrill"
          group_by: [cluster, drill, via]
        # It may last for days. The daemon's alert waits for the monitor's, so that the two are one notification.
        - matchers:
            - alertname="HoldfastProjectRed"
          group_by: [cluster, alertname, project]
          group_wait: 75s
          repeat_interval: 24h
        # Other incidents. One cause on several nodes is one incident.
        - matchers:
            - kind!=""
          group_by: [cluster, alertname, kind]
          group_interval: 1m
          routes:
            - matchers:
                - alertname="HoldfastNeedsOperator"
              group_by: [cluster, alertname, kind, node]
              group_wait: 75s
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
  # A webhook gets the alerts as JSON. Every other kind of receiver can use the two texts of holdfast.tmpl:
  #
  #   slack_configs:
  #     - api_url_file: /etc/holdfast/chat_webhook
  #       send_resolved: true
  #       title: '{{ template "holdfast.title" . }}'
  #       text: '{{ template "holdfast.text" . }}'
  - name: people
    webhook_configs:
      - url: http://127.0.0.1:9095/people
  - name: people-urgent
    webhook_configs:
      - url: http://127.0.0.1:9095/people-urgent

# Three sources can report one incident. The monitor's alert wins over the daemon's, and both win over the rules on the
# nodes' own metrics. No inhibition may match HoldfastWakeUp.
#
# Some releases of Alertmanager remember only one source for each set of `equal` values, and stop inhibiting when that
# one resolves. So there is exactly one HoldfastDiagnosed for each value of `covers` and each such set.
inhibit_rules:
  # What a working monitor covers.
  - source_matchers: [alertname="HoldfastDiagnosed", covers="outage"]
    target_matchers: [alertname=~"Holdfast(NoLeader|InsufficientMembers|Write.*|NoWorkers|NeedsOperator|RecoveryDown|RecoveryGone)"]
    equal: [cluster]
  - source_matchers: [alertname="HoldfastDiagnosed", covers="members"]
    target_matchers: [alertname=~"Holdfast(MembersDown|PeersCutOff|TooManyLeaderChanges|WriteLatencyBurnSlow)"]
    equal: [cluster]
  - source_matchers: [alertname="HoldfastDiagnosed", covers="node"]
    target_matchers: [&node alertname=~"Holdfast(Node(NotServing|Stuck)|IntegrityDamaged|Store.*|FollowerLags|LogSync.*|Disk.*|SnapshotsFail)"]
    equal: [cluster, node]
  - source_matchers: [alertname="HoldfastDiagnosed", covers="monitoring_broken"]
    target_matchers: [alertname="HoldfastScrapesFail"]
    equal: [cluster]
  - source_matchers: [alertname="HoldfastDiagnosed", covers="incident"]
    target_matchers: [alertname="HoldfastNeedsOperator"]
    equal: [cluster, kind, node]
  # What the monitor reported before it died.
  - source_matchers: [alertname=~"Holdfast.+", alertname!="HoldfastNeedsOperator", kind!=""]
    target_matchers: [alertname="HoldfastNeedsOperator"]
    equal: [cluster, kind, node, severity]
  # The daemon's copy, which has no `job`. If it ended first, the other would be sent again.
  - source_matchers: [alertname="HoldfastProjectRed", job!=""]
    target_matchers: [alertname="HoldfastProjectRed", job=""]
    equal: [cluster, project]
  # What the daemon covers, for clusters without a monitor. An incident about work explains nothing about nodes.
  - source_matchers: [alertname="HoldfastNeedsOperator", severity="critical", &fault kind!~"recovery_.*|bad_report|worker_held|unplaceable_tasks"]
    target_matchers: [alertname=~"Holdfast(NoLeader|InsufficientMembers|Write.*|NoWorkers)"]
    equal: [cluster]
  - source_matchers: [alertname="HoldfastNeedsOperator", *fault]
    target_matchers: [alertname=~"Holdfast(MembersDown|MemberForgotten|PeersCutOff|TooManyLeaderChanges)"]
    equal: [cluster]
  - source_matchers: [alertname="HoldfastNeedsOperator", *fault]
    target_matchers: [*node]
    equal: [cluster, node]
  # What an incident about work covers. None of these targets may be critical.
  - source_matchers: [alertname=~"Holdfast(RunsAffected|NeedsOperator)", kind="worker_held"]
    target_matchers: [alertname=~"HoldfastWorker(Fails|Held)"]
    equal: [cluster]
  - source_matchers: [alertname=~"Holdfast(Diagnosed|NeedsOperator)", kind="unplaceable_tasks"]
    target_matchers: [alertname=~"Holdfast(TasksUnplaceable|NoWorkers)"]
    equal: [cluster]
  - source_matchers: [alertname=~"Holdfast(RunsAffected|NeedsOperator)", kind="unplaceable_tasks"]
    target_matchers: [alertname=~"Holdfast(BacklogGrows|RunVerdictsBurn)"]
    equal: [cluster]
  # What the monitor or a daemon says of the daemon itself.
  - source_matchers: [alertname=~"Holdfast(Diagnosed|NeedsOperator)", kind=~"recovery_.*", node="", incident_severity=""]
    target_matchers: [alertname=~"HoldfastRecovery(Gone|Stalled|Halted)"]
    equal: [cluster]
  # A critical alert holds back the warnings about the same incident, the same node or the cluster as a whole.
  - source_matchers: [alertname=~"Holdfast.*", alertname!="HoldfastNeedsOperator", severity="critical"]
    target_matchers: [alertname=~"Holdfast.*", severity="warning"]
    equal: [cluster, kind, node, instance]
