# Every switch of the chart, for a cluster that has kube-prometheus-stack, KEDA, ingress-nginx and cert-manager.
image:
  repository: registry.example/holdfast
  pullSecrets: [registry]
replicas: 5
clusterName: ci-berlin

security:
  existingSecrets: [holdfast-monitor-tls]
service:
  type: LoadBalancer
  extraNames: [holdfast.example]
  allowedCidrs: [192.0.2.0/24]
ingress:
  enabled: true
  host: cluster-view.example
  className: nginx
  tlsSecret: cluster-view
ci:
  namespaces: [gitlab-runner, jenkins]
  client: {enabled: true}

allPods:
  nodeSelector: {kubernetes.io/arch: amd64}
  tolerations:
    - {key: dedicated, value: ci, effect: NoSchedule}
hooks:
  podAnnotations: {vault.hashicorp.com/agent-inject: "false"}

coordinator:
  storage: {className: gp3}
  spread: {zones: DoNotSchedule}
  env:
    - {name: HOLDFAST_LOG_FORMAT, value: json}
monitor:
  config: {grafana: "https://grafana.example"}

workers:
  defaults:
    image: registry.example/tests:1
    slots: 4
  pools:
    default:
      autoscaling: {minReplicas: 1, maxReplicas: 20}
    gpu:
      exclusive: true
      labels: {gpu: a100, cuda: "12.4"}
      slots: 1
      autoscaling: {minReplicas: 0, maxReplicas: 4}
      resources:
        limits: {nvidia.com/gpu: 1}
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists}
    arm:
      architecture: arm64
    browsers:
      replicas: 3
      volumes:
        - {name: shm, emptyDir: {medium: Memory}}
      volumeMounts:
        - {name: shm, mountPath: /dev/shm}
keda:
  prometheusUrl: http://prometheus-operated.monitoring:9090

monitoring:
  labels: {release: kube-prometheus-stack}
  serviceMonitor: {enabled: true}
  rules: {enabled: true}
  alertmanager:
    route: {enabled: true}
    urls: ["http://alertmanager-operated.monitoring:9093"]
  dashboards: {enabled: true}
