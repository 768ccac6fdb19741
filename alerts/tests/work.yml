# promtool test rules alerts/tests/work.yml
rule_files:
  - ../rules/work.yml

evaluation_interval: 15s

tests:
  - name: 'HoldfastNoWorkers: tasks wait for nobody'
    interval: 15s
    input_series:
      - series: 'holdfast_tasks{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="pending"}'
        values: '5x80'
      - series: 'holdfast_workers{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="active"}'
        values: '0x80'
      - series: 'holdfast_workers{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="busy"}'
        values: '0x80'
      - series: 'holdfast_workers{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="lost"}'
        values: '3x80'
      - series: 'holdfast_tasks_unplaceable{cluster="c1", job="coordinator", instance="a:9090", node="node-1", requirement="type command"}'
        values: '5x80'
    alert_rule_test:
      - eval_time: 90s
        alertname: HoldfastNoWorkers
        exp_alerts: []
      - eval_time: 3m
        alertname: HoldfastNoWorkers
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'coordinator'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: '5 tasks of job coordinator have waited for 2 minutes, and no worker is running.'
              runbook_url: ''
              summary: 'Tasks are waiting, and no worker is running.'
      - eval_time: 5m
        alertname: HoldfastTasksUnplaceable
        exp_alerts: []

  - name: 'HoldfastNoWorkers: only the clean-up of a run is pending'
    interval: 15s
    input_series:
      - series: 'holdfast_tasks{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="pending"}'
        values: '1x80'
      - series: 'holdfast_tasks_waiting{cluster="c1", job="coordinator", instance="a:9090", node="node-1", reason="no_worker"}'
        values: '0x80'
    alert_rule_test:
      - eval_time: 6m
        alertname: HoldfastNoWorkers
        exp_alerts: []

  - name: 'HoldfastNoWorkers: workers are busy'
    interval: 15s
    input_series:
      - series: 'holdfast_tasks{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="pending"}'
        values: '5x80'
      - series: 'holdfast_workers{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="active"}'
        values: '0x80'
      - series: 'holdfast_workers{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="busy"}'
        values: '2x80'
    alert_rule_test:
      - eval_time: 6m
        alertname: HoldfastNoWorkers
        exp_alerts: []

  - name: 'HoldfastTasksUnplaceable: they want what no worker has'
    interval: 15s
    input_series:
      - series: 'holdfast_tasks_unplaceable{cluster="c1", job="coordinator", instance="a:9090", node="node-1", requirement="gpu=a100"}'
        values: '8x80'
      - series: 'holdfast_workers{cluster="c1", job="coordinator", instance="a:9090", node="node-1", state="active"}'
        values: '2x80'
    alert_rule_test:
      - eval_time: 90s
        alertname: HoldfastTasksUnplaceable
        exp_alerts: []
      - eval_time: 3m
        alertname: HoldfastTasksUnplaceable
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'coordinator'
              requirement: 'gpu=a100'
              severity: 'warning'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: '8 tasks of job coordinator have waited for 2 minutes for a worker with gpu=a100. No running worker has that: they wait until one comes.'
              runbook_url: ''
              summary: 'No worker can take tasks that need gpu=a100.'

  - name: 'HoldfastBacklogGrows: two tasks more each 15 seconds'
    interval: 15s
    input_series:
      - series: 'holdfast_tasks_waiting{cluster="c1", job="coordinator", instance="a:9090", node="node-1", reason="free_slot"}'
        values: '0x8 0+2x70'
      - series: 'holdfast_tasks_oldest_pending_seconds{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x8 0+15x70'
    alert_rule_test:
      - eval_time: 4m
        alertname: HoldfastBacklogGrows
        exp_alerts: []
      - eval_time: 7m
        alertname: HoldfastBacklogGrows
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'coordinator'
              severity: 'info'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: '38 tasks of job coordinator wait for a free slot, and for 4 minutes their number has grown. Every worker that could take them is busy: start more workers, or find out what holds them up.'
              runbook_url: ''
              summary: 'Tasks arrive faster than workers finish them.'

  - name: 'HoldfastBacklogGrows: a large run is worked off'
    interval: 15s
    input_series:
      - series: 'holdfast_tasks_waiting{cluster="c1", job="coordinator", instance="a:9090", node="node-1", reason="free_slot"}'
        values: '0x8 3000-30x70'
      - series: 'holdfast_tasks_oldest_pending_seconds{cluster="c1", job="coordinator", instance="a:9090", node="node-1"}'
        values: '0x8 0+15x70'
    alert_rule_test:
      - eval_time: 4m
        alertname: HoldfastBacklogGrows
        exp_alerts: []
      - eval_time: 5m
        alertname: HoldfastBacklogGrows
        exp_alerts: []
      - eval_time: 10m
        alertname: HoldfastBacklogGrows
        exp_alerts: []

  - name: 'HoldfastWorkerHeld: one can not run what others can'
    interval: 15s
    input_series:
      - series: 'holdfast_workers_held{cluster="c1", job="coordinator", instance="a:9090", node="node-1", worker="anna"}'
        values: '_x4 1x20'
    alert_rule_test:
      - eval_time: 90s
        alertname: HoldfastWorkerHeld
        exp_alerts: []
      - eval_time: 3m
        alertname: HoldfastWorkerHeld
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'coordinator'
              severity: 'warning'
              worker: 'anna'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: 'A program, a directory or disk space is missing on the host of worker anna. It gets no tasks; they run elsewhere. `holdfast doctor` says what it could not run.'
              runbook_url: ''
              summary: 'Worker anna can''t run what other workers can.'

  - name: 'HoldfastWorkerHeld: names are no mentions or links, and are escaped in URLs'
    interval: 15s
    external_labels:
      cluster_view: https://monitor.example.com
    input_series:
      - series: 'holdfast_workers_held{cluster="a&b", job="coordinator", worker="@All <!here> [a](http://b)"}'
        values: '1x20'
      - series: 'holdfast_monitor_incident_start_timestamp_seconds{cluster="a&b", kind="deadlock", node="n#1", id="deadlock-n#1-7"}'
        values: '7x20'
      - series: 'holdfast_monitor_open_incident{cluster="a&b", cause="hung", id="deadlock-n#1-7"}'
        values: '1x20'
      - series: 'holdfast_monitor_open_incident{cluster="a&b", cause="worker_held", id="held#7"}'
        values: '1x20'
    alert_rule_test:
      - eval_time: 3m
        alertname: HoldfastWorkerHeld
        exp_alerts:
          - exp_labels:
              cluster: 'a&b'
              job: 'coordinator'
              severity: 'warning'
              worker: '@All <!here> [a](http://b)'
            exp_annotations:
              dashboard_url: ''
              incident_url: 'https://monitor.example.com/incidents/held%237'
              description: 'A program, a directory or disk space is missing on the host of worker @ All < !here> [a] (http:/ /b). It gets no tasks; they run elsewhere. `holdfast doctor` says what it could not run.'
              runbook_url: ''
              summary: 'Worker @ All < !here> [a] (http:/ /b) can''t run what other workers can.'

  - name: 'HoldfastWorkerFails: all of its tasks fail'
    interval: 15s
    input_series:
      - series: 'holdfast_workers_failing{cluster="c1", job="coordinator", instance="a:9090", node="node-1", worker="anna"}'
        values: '_x4 5+1x20'
    alert_rule_test:
      - eval_time: 90s
        alertname: HoldfastWorkerFails
        exp_alerts: []
      - eval_time: 3m
        alertname: HoldfastWorkerFails
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'coordinator'
              severity: 'warning'
              worker: 'anna'
            exp_annotations:
              dashboard_url: ''
              incident_url: ''
              description: '13 tasks have failed on worker anna, while other workers passed tasks like them. `holdfast workers list` says whether it is held. Look at its host: a variable, a service or a package differs from the other hosts.'
              runbook_url: ''
              summary: 'Worker anna fails what its peers pass.'

  - name: 'HoldfastTasksStartLate: a tenth of the tasks waits too long, as three nodes count them'
    interval: 1m
    external_labels:
      runbooks: https://docs.example.com/runbooks.md
      grafana: https://grafana.example.com
      cluster_view: https://monitor.example.com
    input_series:
      - series: 'holdfast_monitor_incident_start_timestamp_seconds{cluster="c1", kind="deadlock", node="node-1", id="deadlock-node-1-7"}'
        values: '7+0x200'
      - series: 'holdfast_task_queue_wait_seconds_bucket{cluster="c1", job="coordinator", instance="a:9090", node="node-1", type="tests", le="120"}'
        values: '0+9x200'
      - series: 'holdfast_task_queue_wait_seconds_count{cluster="c1", job="coordinator", instance="a:9090", node="node-1", type="tests"}'
        values: '0+10x200'
      - series: 'holdfast_task_queue_wait_seconds_bucket{cluster="c1", job="coordinator", instance="b:9090", node="node-2", type="tests", le="120"}'
        values: '0+9x200'
      - series: 'holdfast_task_queue_wait_seconds_count{cluster="c1", job="coordinator", instance="b:9090", node="node-2", type="tests"}'
        values: '0+10x200'
    alert_rule_test:
      - eval_time: 50m
        alertname: HoldfastTasksStartLate
        exp_alerts: []
      - eval_time: 150m
        alertname: HoldfastTasksStartLate
        exp_alerts:
          - exp_labels:
              cluster: 'c1'
              job: 'coordinator'
              severity: 'info'
            exp_annotations:
              dashboard_url: 'https://grafana.example.com/d/holdfast-waiting?var-cluster=c1&from=5400000&to=now'
              incident_url: 'https://monitor.example.com/incidents'
              description: '10% of the tasks that job coordinator started within the last hour had waited for more than 2 minutes; the objective allows 5 %. More slots would shorten the runs.'
              runbook_url: 'https://docs.example.com/runbooks.md#holdfasttasksstartlate'
              summary: 'Tasks wait long for a worker.'
    promql_expr_test:
      - expr: round(cluster_job:holdfast_task_starts_late:ratio_rate1h, 0.001)
        eval_time: 150m
        exp_samples:
          - labels: '{cluster="c1", job="coordinator"}'
            value: 0.1

  - name: 'HoldfastProjectRed: one alert for each project, whose texts change and outlive the monitor'
    interval: 1m
    external_labels:
      cluster_view: https://monitor.example.com
    input_series:
      - series: 'holdfast_monitor_red_project{cluster="c1", job="monitor", project="@a \"b\"", id="red#7", summary="Main is red.", evidence="3 commits", instruction="Look."}'
        values: '_ 1 stale'
      - series: 'holdfast_monitor_red_project{cluster="c1", job="monitor", project="@a \"b\"", id="red#7", summary="Main is red.", evidence="4 commits", instruction="Look."}'
        values: '_ _ 1 stale'
      - series: 'holdfast_monitor_red_project{cluster="c1", job="monitor", project="shop", id="red-8", summary="Runs fail.", evidence="429", instruction="Wait."}'
        values: '_ 1 1 stale _x117 1 1 stale'
      # The monitor dies, and comes back blind. Once it sees the nodes, it needs a minute to find that shop is still red.
      - series: 'holdfast_monitor_nodes{cluster="c1", job="monitor", state="reporting"}'
        values: '3 3 3 stale _x106 0x9 3x9'
    alert_rule_test:
      - eval_time: 30s
        alertname: HoldfastProjectRed
        exp_alerts: []
      - eval_time: 2m
        alertname: HoldfastProjectRed
        exp_alerts: &both
          - exp_labels: {cluster: c1, job: monitor, project: '@a "b"', severity: warning}
            exp_annotations:
              summary: 'Main is red.'
              description: "Evidence  4 commits\nDo this   Look."
              incident: 'red#7'
              incident_url: https://monitor.example.com/incidents/red%237
              dashboard_url: ''
              runbook_url: ''
          - &shop
            exp_labels: {cluster: c1, job: monitor, project: shop, severity: warning}
            exp_annotations:
              summary: 'Runs fail.'
              description: "Evidence  429\nDo this   Wait."
              incident: red-8
              incident_url: https://monitor.example.com/incidents/red-8
              dashboard_url: ''
              runbook_url: ''
      - eval_time: 120m45s
        alertname: HoldfastProjectRed
        exp_alerts: *both
      - eval_time: 123m
        alertname: HoldfastProjectRed
        exp_alerts: [*shop]
      - eval_time: 126m
        alertname: HoldfastProjectRed
        exp_alerts: []
