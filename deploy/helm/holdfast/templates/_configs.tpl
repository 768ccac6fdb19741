{{/* The config files of the monitor and the recovery daemon, as JSON. */}}

{{/* Adds the user's keys to the chart's: (list KEY-IN-THE-VALUES CHART'S USER'S). Refuses a key that both set. */}}
{{- define "holdfast.addConfig" -}}
{{- $path := index . 0 -}}
{{- $config := index . 1 -}}
{{- range $key, $value := index . 2 -}}
  {{- if not (hasKey $config $key) -}}
    {{- $_ := set $config $key $value -}}
  {{- else if and (kindIs "map" $value) (kindIs "map" (get $config $key)) -}}
    {{- include "holdfast.addConfig" (list (print $path "." $key) (get $config $key) $value) -}}
  {{- else -}}
    {{- fail (printf "The chart sets %s.%s itself. Remove it from your values." $path $key) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{- define "holdfast.ownMonitorConfig" -}}
{{- with .Values.clusterName }}
cluster_name: {{ quote . }}
{{- end }}
{{- if .Values.ingress.enabled }}
public_url: https://{{ .Values.ingress.host }}
{{- end }}
{{- if .Values.security.enabled }}
token_file: /etc/holdfast/secret/token
ca_path: /etc/holdfast/secret/ca.crt
enable_auth: true
access_token_file: /etc/holdfast/secret/access.token
enable_tls: true
cert_path: /etc/holdfast/secret/tls.crt
key_path: /etc/holdfast/secret/tls.key
{{- end }}
{{- end }}

{{- define "holdfast.monitorConfig" -}}
{{- $config := include "holdfast.ownMonitorConfig" . | fromYaml -}}
{{- include "holdfast.addConfig" (list "monitor.config" $config .Values.monitor.config) -}}
{{ toPrettyJson $config }}
{{- end }}

{{- define "holdfast.ownRecoveryConfig" -}}
# The daemon adopts further members by their names.
nodes:
  {{- range until 3 }}
  - id: coordinator-{{ . }}
    host: coordinator-{{ . }}.coordinator
    port: 8080
    data_dir: /data
    actuator: {type: kubernetes}
  {{- end }}
recovery_dir: /data
listen: "{{ include "holdfast.anyAddress" . }}:8070"
host_names:
  - recovery
  - recovery.{{ .Release.Namespace }}.svc
  - recovery.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
monitor_url: {{ include "holdfast.scheme" . }}://monitor:8090
{{- if .Values.security.enabled }}
monitor_token_file: /etc/holdfast/secret/monitor.token
webhook_token_file: /etc/holdfast/secret/webhook.token
token_file: /etc/holdfast/secret/token
enable_tls: true
ca_path: /etc/holdfast/secret/ca.crt
cert_path: /etc/holdfast/secret/tls.crt
key_path: /etc/holdfast/secret/tls.key
{{- else }}
webhook_token_file: /data/webhook_token
{{- end }}
{{- if or .Values.monitoring.alertmanager.urls .Values.ingress.enabled }}
alerts:
  {{- with .Values.monitoring.alertmanager.urls }}
  alertmanager_urls: {{ toJson . }}
  labels:
    cluster: {{ include "holdfast.clusterName" $ | quote }}
    {{- if $.Values.monitoring.alertmanager.route.enabled }}
    namespace: {{ quote $.Release.Namespace }}
    {{- end }}
  {{- end }}
  {{- if .Values.ingress.enabled }}
  cluster_view: https://{{ .Values.ingress.host }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "holdfast.recoveryConfig" -}}
{{- $config := include "holdfast.ownRecoveryConfig" . | fromYaml -}}
{{- include "holdfast.addConfig" (list "recovery.config" $config .Values.recovery.config) -}}
{{ toPrettyJson $config }}
{{- end }}
