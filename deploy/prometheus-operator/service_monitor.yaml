# Generated from deploy/helm/holdfast by scripts/kubernetes.sh.
# Each Service becomes a job of its own name.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: holdfast
spec:
  selector:
    matchExpressions:
      - key: app
        operator: In
        values: [coordinator, monitor, recovery]
  endpoints:
    - port: metrics
      honorLabels: true
      interval: 5s
      relabelings:
        - targetLabel: cluster
          replacement: "holdfast"
        # A pod keeps its name when it is replaced, but not its address.
        - targetLabel: instance
          sourceLabels: [__meta_kubernetes_pod_name]
    - port: http
      honorLabels: true
      interval: 5s
      relabelings:
        - targetLabel: cluster
          replacement: "holdfast"
        # A pod keeps its name when it is replaced, but not its address.
        - targetLabel: instance
          sourceLabels: [__meta_kubernetes_pod_name]
