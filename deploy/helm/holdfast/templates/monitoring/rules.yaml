{{- if .Values.monitoring.rules.enabled }}
{{- range $path, $_ := .Files.Glob "alerts/rules/*.yml" }}
{{- $name := base $path | trimSuffix ".yml" }}
{{- $text := $.Files.Get $path }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "holdfast.metadata" (list $ (print "holdfast-" $name) $.Values.monitoring.labels) | nindent 2 }}
spec:
  {{- if $.Values.monitoring.alertmanager.route.enabled }}
  {{- /* An AlertmanagerConfig gets only the alerts with its own namespace, and the rules aggregate that label away. */}}
  {{- $file := fromYaml $text }}
  {{- range $group := $file.groups }}
    {{- range $rule := $group.rules }}
      {{- if $rule.alert }}
        {{- $_ := set $rule.labels "namespace" $.Release.Namespace }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- toYaml $file | nindent 2 }}
  {{- else }}
  {{- regexReplaceAll `(?m)^ *(#.*)?\n` $text "" | trim | nindent 2 }}
  {{- end }}
{{- end }}
{{- end }}
