apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "holdfast.metadata" (list . "recovery") | nindent 2 }}
data:
  recovery_config.json: |
    {{- include "holdfast.recoveryConfig" . | nindent 4 }}
{{- $monitorConfig := include "holdfast.monitorConfig" . }}
{{- if fromJson $monitorConfig }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "holdfast.metadata" (list . "monitor") | nindent 2 }}
data:
  monitor.json: |
    {{- $monitorConfig | nindent 4 }}
{{- end }}
