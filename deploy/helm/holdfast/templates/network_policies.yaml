{{- if .Values.networkPolicies.enabled -}}
{{- $apps := list "coordinator" "monitor" "recovery" "controller" -}}
{{- range include "holdfast.pools" . | fromJson -}}
  {{- $apps = append $apps .app -}}
{{- end -}}
# Every pod is closed to other namespaces. The policies below add the exceptions.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "holdfast.metadata" (list . "holdfast") | nindent 2 }}
spec:
  podSelector:
    matchExpressions:
      - {key: app, operator: In, values: [{{ join ", " $apps }}]}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {}
---
# Without logins, whoever reaches a coordinator's API can run commands. Before you add a source, see docs/security.md.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "holdfast.metadata" (list . "coordinator") | nindent 2 }}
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
        {{- range .Values.ci.namespaces }}
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ quote . }}
        {{- end }}
        {{- range .Values.service.allowedCidrs }}
        - ipBlock:
            cidr: {{ quote . }}
        {{- end }}
---
# The port of the metrics also serves the monitor's pages, with tasks and their output, and the daemon's audit.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "holdfast.metadata" (list . "monitoring") | nindent 2 }}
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
              kubernetes.io/metadata.name: {{ quote .Values.monitoring.namespace }}
          podSelector:
            matchExpressions:
              - {key: app.kubernetes.io/name, operator: In, values: [prometheus, alertmanager]}
        - namespaceSelector:
            matchLabels:
              holdfast-monitoring: allowed
{{- if .Values.ingress.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "holdfast.metadata" (list . "cluster-view") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      app: monitor
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: http
      from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ quote .Values.ingress.controllerNamespace }}
{{- end }}
{{- end }}
