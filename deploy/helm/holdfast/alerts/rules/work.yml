# Do the tests run? What a developer feels, whatever the cluster thinks of itself.
#
# Every node counts every task. So these take the largest figure of any node; a sum would count each task three times.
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
      # What people feel: a task starts within 2 minutes. 95 of 100 should.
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
        # Without any worker all tasks are, and the alert above says it.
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
        # A large run makes a long queue at once, and it gets shorter; this one gets longer.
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
        # For planning, and for nobody's sleep: a large run waits for its own tests.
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

      # Only a monitor that sees a node can end it. Otherwise the rule keeps its own last result, until the monitor has been
      # gone for a day: the cluster may no longer exist.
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
        # The daemons send an alert of this name too. `job` tells the two apart, so that neither overwrites the other.
        expr: |
          group by (cluster, job, project) (project:holdfast_red)
        # A monitor that has just started needs time to find it again.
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
