# Generated from deploy/helm/holdfast by scripts/kubernetes.sh.
# Every pod is closed to other namespaces. The policies below add the exceptions.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: holdfast
spec:
  podSelector:
    matchExpressions:
      - {key: app, operator: In, values: [coordinator, monitor, recovery, controller, worker]}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {}
---
# Without logins, whoever reaches a coordinator's API can run commands. Before you add a source, see docs/security.md.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: coordinator
spec:
  podSelector:
    matchLabels:
      app: coordinator
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: metrics
    - ports:
        - port: coordinator
      from:
        - podSelector: {}
---
# The port of the metrics also serves the monitor's pages, with tasks and their output, and the daemon's audit.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: monitoring
spec:
  podSelector:
    matchExpressions:
      - {key: app, operator: In, values: [monitor, recovery]}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: http
      from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: "monitoring"
          podSelector:
            matchExpressions:
              - {key: app.kubernetes.io/name, operator: In, values: [prometheus, alertmanager]}
        - namespaceSelector:
            matchLabels:
              holdfast-monitoring: allowed
