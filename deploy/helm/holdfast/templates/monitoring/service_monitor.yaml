{{- /* The relabelings of every target. */ -}}
{{- define "holdfast.relabelings" -}}
- targetLabel: cluster
  replacement: {{ include "holdfast.clusterName" . | quote }}
# A pod keeps its name when it is replaced, but not its address.
- targetLabel: instance
  sourceLabels: [__meta_kubernetes_pod_name]
{{- end -}}

{{- if .Values.monitoring.serviceMonitor.enabled -}}
# Each Service becomes a job of its own name.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "holdfast.metadata" (list . "holdfast" .Values.monitoring.labels) | nindent 2 }}
spec:
  selector:
    matchExpressions:
      - key: app
        operator: In
        values: [coordinator, monitor, recovery]
  endpoints:
    {{- if .Values.security.enabled }}
    {{- /* Each program has its own certificate. The daemon's metrics need no token. */}}
    {{- range $program, $tokenKey := dict "coordinator" "token" "monitor" "monitor.token" "recovery" "" }}
    - port: {{ eq $program "coordinator" | ternary "metrics" "http" }}
      honorLabels: true
      interval: 5s
      scheme: https
      tlsConfig:
        # Prometheus connects to a pod's address, which no certificate has.
        serverName: {{ eq $program "coordinator" | ternary "holdfast" $program }}.{{ $.Release.Namespace }}.svc
        ca:
          secret: {name: holdfast-prometheus, key: ca.crt}
      {{- with $tokenKey }}
      authorization:
        credentials: {name: holdfast-prometheus, key: {{ . }}}
      {{- end }}
      relabelings:
        - action: keep
          sourceLabels: [__meta_kubernetes_service_name]
          regex: {{ $program }}
        {{- include "holdfast.relabelings" $ | nindent 8 }}
    {{- end }}
    {{- else }}
    {{- range list "metrics" "http" }}
    - port: {{ . }}
      honorLabels: true
      interval: 5s
      relabelings:
        {{- include "holdfast.relabelings" $ | nindent 8 }}
    {{- end }}
    {{- end }}
{{- end }}
