{{/* The variables of each program, as the items of `env`. Kustomize overlays patch them by index, so add only at the end. */}}

{{/*
Adds the user's variables to the chart's: (list CHART'S-ITEMS USER'S-LIST). One with the same name takes the place of the
chart's, because a server-side apply refuses two.
*/}}
{{- define "holdfast.env" -}}
{{- if last . -}}
  {{- $names := list -}}
  {{- $variables := dict -}}
  {{- range concat (first . | fromYamlArray) (last .) -}}
    {{- /* A value can refer only to the variables before it. */ -}}
    {{- if contains "$(" (.value | default "") -}}
      {{- $names = without $names .name -}}
    {{- end -}}
    {{- $names = append $names .name -}}
    {{- $_ := set $variables .name . -}}
  {{- end -}}
  {{- $merged := list -}}
  {{- range uniq $names -}}
    {{- $merged = append $merged (get $variables .) -}}
  {{- end -}}
  {{- toYaml $merged -}}
{{- else -}}
  {{- first . -}}
{{- end -}}
{{- end }}

{{- define "holdfast.nodeVariables" -}}
{{- $namespace := .Release.Namespace -}}
{{- $names := list "holdfast" -}}
{{- range list $namespace (print $namespace ".svc") (print $namespace ".svc." .Values.clusterDomain) -}}
  {{- $names = concat $names (list (print "holdfast." .) (print "$(HOST).coordinator." .)) -}}
{{- end -}}
- name: NODE_ID
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
- name: HOST
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
- name: PORT
  value: "8080"
- name: DATA_DIR
  value: /data
- name: ENABLE_REDUNDANCY
  value: "true"
# The first three, whatever the count. Further nodes join through them.
- name: PEERS
  value: {{ include "holdfast.firstNodes" "" }}
# For requests by these names.
- name: HOLDFAST_HOST_NAMES
  value: {{ concat $names .Values.service.extraNames | toJson | squote }}
# A pod's bare name resolves nowhere else.
- name: HOLDFAST_HOST
  value: $(HOST).coordinator
# PEERS need not list every member.
- name: HOLDFAST_PEERS_ARE_SEEDS
  value: "true"
{{- if .Values.security.enabled }}
- name: HOLDFAST_ENABLE_AUTH
  value: "true"
- name: HOLDFAST_AUTH_USERS
  valueFrom:
    secretKeyRef:
      name: holdfast-coordinator
      key: users.json
- name: HOLDFAST_JWT_KEYRING_FILE
  value: /etc/holdfast/secret/token.keyring
- name: HOLDFAST_CLUSTER_KEYRING_FILE
  value: /etc/holdfast/secret/cluster.keyring
- name: HOLDFAST_ENABLE_TLS
  value: "true"
- name: HOLDFAST_CERT_PATH
  value: /etc/holdfast/secret/tls.crt
- name: HOLDFAST_KEY_PATH
  value: /etc/holdfast/secret/tls.key
- name: HOLDFAST_CA_PATH
  value: /etc/holdfast/secret/ca.crt
- name: HOLDFAST_CA
  value: /etc/holdfast/secret/ca.crt
{{- end }}
{{- end }}

{{- define "holdfast.monitorVariables" -}}
# For `holdfast` in this container.
- name: HOLDFAST_COORDINATORS
  value: {{ include "holdfast.coordinators" . }}
{{- if .Values.security.enabled }}
- name: HOLDFAST_CA
  value: /etc/holdfast/secret/ca.crt
- name: HOLDFAST_TOKEN_FILE
  value: /etc/holdfast/secret/token
- name: HOLDFAST_MONITOR
  value: https://localhost:8090
- name: HOLDFAST_MONITOR_TOKEN_FILE
  value: /etc/holdfast/secret/access.token
# For the monitor itself.
- name: HOLDFAST_AUTH_USERS
  valueFrom:
    secretKeyRef:
      name: holdfast-monitor
      key: users.json
{{- end }}
{{- end }}

{{- define "holdfast.recoveryVariables" -}}
- name: HOLDFAST_RECOVERY_TOKEN_FILE
  value: {{ ternary "/etc/holdfast/secret/webhook.token" "/data/webhook_token" .Values.security.enabled }}
- name: HOLDFAST_COORDINATORS
  value: {{ include "holdfast.coordinators" . }}
- name: HOLDFAST_MONITOR
  value: {{ include "holdfast.scheme" . }}://monitor:8090
{{- if .Values.security.enabled }}
- name: HOLDFAST_RECOVERY
  value: https://localhost:8070
- name: HOLDFAST_CA
  value: /etc/holdfast/secret/ca.crt
- name: HOLDFAST_TOKEN_FILE
  value: /etc/holdfast/secret/token
- name: HOLDFAST_MONITOR_TOKEN_FILE
  value: /etc/holdfast/secret/monitor.token
{{- end }}
{{- end }}

{{- define "holdfast.controllerVariables" -}}
{{- $scheme := include "holdfast.scheme" . -}}
- name: HOLDFAST_COORDINATORS
  value: {{ include "holdfast.coordinators" . }}
- name: HOLDFAST_MONITOR
  value: {{ $scheme }}://monitor:8090
- name: HOLDFAST_RECOVERY
  value: {{ $scheme }}://recovery:8070
{{- if .Values.security.enabled }}
- name: HOLDFAST_CA
  value: /run/holdfast/ca.crt
- name: HOLDFAST_TOKEN_FILE
  value: /run/holdfast/token
- name: HOLDFAST_MONITOR_TOKEN_FILE
  value: /run/holdfast/monitor.token
- name: HOLDFAST_RECOVERY_TOKEN_FILE
  value: /run/holdfast/recovery.token
{{- end }}
{{- end }}

{{- define "holdfast.workerVariables" -}}
- name: HOLDFAST_COORDINATORS
  value: {{ include "holdfast.coordinators" . }}
{{- if .Values.security.enabled }}
- name: HOLDFAST_CA
  value: /etc/holdfast/secret/ca.crt
# The worker hides this variable from the tests. It could not hide a file.
- name: HOLDFAST_TOKEN
  valueFrom:
    secretKeyRef:
      name: holdfast-worker
      key: token
{{- end }}
{{- end }}
