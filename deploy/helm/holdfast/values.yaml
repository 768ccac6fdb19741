# The manual is docs/kubernetes.md. Install one release in each namespace, because the resources have fixed names.

image:
  # Required. The image is not published, so build it from this checkout and push it to your registry.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  # Such as sha256:…; it takes the place of the tag.
  digest: ""
  pullPolicy: ""
  # The names of Secrets for a private registry. With `ci.client`, its namespace needs them too.
  pullSecrets: []

# The number of Holdfast nodes, from 3 to 7. Only this value changes the membership; `kubectl scale` does not.
replicas: 3

# The label `cluster` of metrics and alerts, which defaults to the namespace. It is also the cluster view's title.
clusterName: ""
clusterDomain: cluster.local
# Set this if pods have only IPv6 addresses.
ipv6: false

security:
  # Logins and TLS. Changing this on a running cluster takes a short outage.
  enabled: true
  # The Secrets that you provide, such as holdfast-coordinator-tls. The controller makes the others.
  existingSecrets: []

# The Service `holdfast`, to which clients connect.
service:
  type: ClusterIP
  port: 8080
  annotations: {}
  # More names under which clients reach it, such as a load balancer's. The certificates get them too.
  extraNames: []
  # The address ranges outside Kubernetes that the NetworkPolicy and a load balancer admit.
  allowedCidrs: []
  # The default, Local, keeps the clients' addresses. With Cluster, `allowedCidrs` must cover the machines too.
  externalTrafficPolicy: ""

networkPolicies:
  enabled: true

ci:
  # Existing namespaces whose pods may run tests. Each gets a Secret and a ConfigMap, both named holdfast-ci.
  namespaces: []
  # An idle pod in the first of them, holdfast-client-0, in which to try a suite. It also takes the keys of `allPods`.
  client:
    enabled: false
    # The default is the image of the pool `default`.
    image: ""
    resources:
      requests: {cpu: 50m, memory: 128Mi}

backups:
  enabled: true
  # The time of the nightly backup, in UTC.
  at: "02:30"
  keep: 14
  # The claim holdfast-backups. Uninstalling keeps it.
  storage: {size: 20Gi, className: ""}
  # A claim of your own to use instead.
  existingClaim: ""

# For every pod. On OpenShift, set the three ids to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# For every pod: nodeSelector, tolerations, affinity, priorityClassName, podLabels and podAnnotations, as Kubernetes defines them.
allPods: {}

# For the pods of `helm test` and of the image check, which run where the controller does: podLabels and podAnnotations.
# They have to end, so they decline the sidecars of Istio, Linkerd, Kuma and Consul. Decline any other here.
hooks: {}

# Each of the four programs below, and each pool, also takes env, volumes, volumeMounts and the keys of `allPods`.
# Its tolerations add to those of `allPods`, and in a map its keys win. Its variables replace the chart's of the same name.

coordinator:
  # Set the keys of docs/configuration.md as variables, as in `env: [{name: HOLDFAST_LOG_FORMAT, value: json}]`.
  env: []
  # Kubernetes can't change the `storage` of a StatefulSet later. The manual says how to grow a volume.
  storage: {size: 20Gi, className: ""}
  # With DoNotSchedule, a node waits rather than crowd a machine or a zone.
  spread: {machines: ScheduleAnyway, zones: ScheduleAnyway}
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 2Gi}

monitor:
  # More keys for its config (docs/monitor.md), such as `grafana`.
  config: {}
  storage: {size: 10Gi, className: ""}
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}

recovery:
  # More keys for its config (docs/recovery.md), such as `alerts: {webhook_url: …}`.
  config:
    recovery_options: {auto_restart: true, max_restart_attempts: 5, restart_cooldown: 60}
  # The seconds between two full checks of a healthy cluster.
  interval: 2
  extraArgs: []
  # Lets the daemon read the machines' zones and conditions. This is the chart's only ClusterRole.
  readMachines: true
  storage: {size: 10Gi, className: ""}
  resources:
    requests: {cpu: 50m, memory: 128Mi}
    limits: {memory: 512Mi}

controller:
  resources:
    requests: {cpu: 50m, memory: 128Mi}
    # Verifying a backup restores it.
    limits: {memory: 2Gi}

workers:
  # A key that a pool sets replaces the whole key here.
  defaults:
    # A full reference to an image with your test tools, built FROM Holdfast's. The default is Holdfast's own.
    image: ""
    # amd64 or arm64. The default is any machine, which needs an image for each kind that you have.
    architecture: ""
    replicas: 2
    # Tasks at a time in each pod. `auto` is one for each core of the CPU limit, or of the machine if there is no limit.
    slots: auto
    # Labels that a run can require. Every pool also has pool=NAME.
    labels: {}
    # Take only the tasks that require pool=NAME.
    exclusive: false
    # How long a pod that ends may finish its tests. The rest go back to the cluster.
    drainSeconds: 240
    extraArgs: []
    resources:
      # Up to 10 GiB of projects (--cache-mb), and what the tests write.
      requests: {cpu: "1", memory: 1Gi, ephemeral-storage: 12Gi}
    # Let KEDA set `replicas`, as in `autoscaling: {minReplicas: 0, maxReplicas: 20}`. It needs a number in `slots`.
    # Optional keys are `cooldownSeconds` and your own `query` for the number of slots.
    autoscaling: {}
  # By name. To do without the first, set it to null.
  pools:
    default: {}

keda:
  # The Prometheus that scrapes Holdfast, such as http://prometheus-operated.monitoring:9090.
  prometheusUrl: ""
  # If it needs a login: your TriggerAuthentication, and KEDA's `authModes` for it.
  authentication: {name: "", modes: bearer}

monitoring:
  # The namespace of Prometheus and Alertmanager, which the NetworkPolicy admits.
  namespace: monitoring
  # The labels by which the Prometheus Operator selects the next three, such as `release: kube-prometheus-stack`.
  labels: {}
  serviceMonitor:
    enabled: false
  # The rules cover every cluster that a Prometheus scrapes, so enable them in one release only.
  rules:
    enabled: false
  alertmanager:
    # An AlertmanagerConfig with the route to the recovery daemon, and Holdfast's inhibitions.
    route:
      enabled: false
    # Where the daemon sends its own alerts, such as http://alertmanager-operated.monitoring:9093.
    urls: []
  # ConfigMaps for Grafana's sidecar.
  dashboards:
    enabled: false
    # The default is the release's namespace.
    namespace: ""
    labels: {grafana_dashboard: "1"}
    annotations: {grafana_folder: Holdfast}

# For the cluster view, at https://HOST.
ingress:
  enabled: false
  host: ""
  className: ""
  # The Secret with the certificate for `host`. Leave it empty if the ingress controller has one.
  tlsSecret: ""
  # The monitor speaks only HTTPS. Tell your ingress controller so, if it is not ingress-nginx.
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: HTTPS
  # The ingress controller's namespace, which the NetworkPolicy admits.
  controllerNamespace: ingress-nginx
