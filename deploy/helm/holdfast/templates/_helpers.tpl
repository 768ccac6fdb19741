{{/*
What the templates share. One that takes several arguments gets them as a list, with the root context first.

Nothing here looks at the cluster or is random, so `helm template` renders what `helm install` applies. No label names a
version, because a pod's would restart it and a claim template's can't change.
*/}}

{{/* The lines under `metadata`: (list $ NAME [LABELS [NAMESPACE]]). */}}
{{- define "holdfast.metadata" -}}
{{- $root := first . -}}
{{- $optional := concat (slice . 2) (list nil nil) -}}
name: {{ index . 1 }}
{{- with index $optional 0 }}
labels:
  {{- toYaml . | nindent 2 }}
{{- end }}
namespace: {{ index $optional 1 | default $root.Release.Namespace | quote }}
{{- end }}

{{- define "holdfast.image" -}}
{{- $image := .Values.image -}}
{{- if $image.digest -}}
{{ $image.repository }}@{{ $image.digest }}
{{- else if kindIs "string" $image.tag -}}
{{ $image.repository }}:{{ $image.tag | default .Chart.AppVersion }}
{{- else -}}
{{- /* A number from a values file is a float, which would print as 2.0260131e+07. */ -}}
{{ $image.repository }}:{{ int64 $image.tag }}
{{- end -}}
{{- end }}

{{- define "holdfast.scheme" -}}
{{ ternary "https" "http" .Values.security.enabled }}
{{- end }}

{{- define "holdfast.clusterName" -}}
{{ .Values.clusterName | default .Release.Namespace }}
{{- end }}

{{- define "holdfast.anyAddress" -}}
{{ ternary "[::]" "0.0.0.0" .Values.ipv6 }}
{{- end }}

{{/* The folder of a program's config. With security, it must leave room for /etc/holdfast/secret. */}}
{{- define "holdfast.configFolder" -}}
{{ ternary "/etc/holdfast/config" "/etc/holdfast" .Values.security.enabled }}
{{- end }}

{{/*
The addresses of the first three nodes, each after the given prefix. Every cluster has those, and a program learns the
others from them, so no pod restarts when `replicas` changes.
*/}}
{{- define "holdfast.firstNodes" -}}
{{ . }}coordinator-0.coordinator:8080,{{ . }}coordinator-1.coordinator:8080,{{ . }}coordinator-2.coordinator:8080
{{- end }}

{{- define "holdfast.coordinators" -}}
{{ include "holdfast.firstNodes" (ternary "https://" "" .Values.security.enabled) }}
{{- end }}

{{/* The names of all pods that can be nodes, as the items of a YAML list. A cluster has at most seven voters. */}}
{{- define "holdfast.nodePods" -}}
coordinator-0, coordinator-1, coordinator-2, coordinator-3, coordinator-4, coordinator-5, coordinator-6
{{- end }}

{{/* The pools by name, as JSON, each with the defaults filled in and with the name of its Deployment in `app`. */}}
{{- define "holdfast.pools" -}}
{{- $pools := dict -}}
{{- range $name, $given := .Values.workers.pools -}}
  {{- if kindIs "map" $given -}}
    {{- $pool := deepCopy $.Values.workers.defaults -}}
    {{- range $key, $value := $given -}}
      {{- $_ := set $pool $key $value -}}
    {{- end -}}
    {{- $_ := set $pool "app" (eq $name "default" | ternary "worker" (print "worker-" $name)) -}}
    {{- $_ = set $pools $name $pool -}}
  {{- end -}}
{{- end -}}
{{ toJson $pools }}
{{- end }}

{{/*
A program's values as JSON, with those of `allPods` added: (list $ PROGRAM'S-VALUES). Lists add up. Of two maps with the
same key, the program's wins.
*/}}
{{- define "holdfast.withAllPods" -}}
{{- $program := deepCopy (last .) -}}
{{- range $key, $shared := (first .).Values.allPods -}}
  {{- $own := get $program $key -}}
  {{- if not $own -}}
    {{- $_ := set $program $key $shared -}}
  {{- else if kindIs "slice" $shared -}}
    {{- $_ := set $program $key (concat $shared $own) -}}
  {{- else if kindIs "map" $shared -}}
    {{- range $name, $value := $shared -}}
      {{- if not (hasKey $own $name) -}}
        {{- $_ := set $own $name $value -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{ toJson $program }}
{{- end }}

{{/* The lines under a pod's `metadata`: (list $ LABELS ANNOTATIONS PROGRAM'S-VALUES). */}}
{{- define "holdfast.podMetadata" -}}
{{- $program := include "holdfast.withAllPods" (list (first .) (last .)) | fromJson -}}
labels:
  {{- merge (dict) (index . 1) ($program.podLabels | default dict) | toYaml | nindent 2 }}
{{- with merge (dict) (index . 2) ($program.podAnnotations | default dict) }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/*
The same for a pod that has to end: (list $ APP ANNOTATIONS). A sidecar would keep it running, so it declines those of the
usual service meshes.
*/}}
{{- define "holdfast.hookMetadata" -}}
{{- $root := first . -}}
{{- $labels := dict "app" (index . 1) "sidecar.istio.io/inject" "false" "kuma.io/sidecar-injection" "disabled" -}}
{{- $annotations := dict "linkerd.io/inject" "disabled" "consul.hashicorp.com/connect-inject" "false" -}}
{{- $hooks := $root.Values.hooks | default dict -}}
{{- $labels = mergeOverwrite $labels ($hooks.podLabels | default dict) -}}
{{- $annotations = mergeOverwrite $annotations ($hooks.podAnnotations | default dict) (last .) -}}
{{ include "holdfast.podMetadata" (list $root $labels $annotations (pick $root.Values.controller "podLabels")) }}
{{- end }}

{{/* What every pod's `spec` has: (list $ PROGRAM'S-VALUES). With `avoids`, it prefers a machine without a pod of that app. */}}
{{- define "holdfast.podSpec" -}}
{{- $root := first . -}}
{{- $program := include "holdfast.withAllPods" . | fromJson -}}
{{- with $program.architecture -}}
  {{- $_ := set $program "nodeSelector" (merge (dict "kubernetes.io/arch" .) ($program.nodeSelector | default dict)) -}}
{{- end -}}
{{- with $program.avoids -}}
  {{- $key := "preferredDuringSchedulingIgnoredDuringExecution" -}}
  {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (dict "app" .)) -}}
  {{- $terms := append (dig "affinity" "podAntiAffinity" $key list $program | default list) (dict "weight" 100 "podAffinityTerm" $term) -}}
  {{- $program = mergeOverwrite $program (dict "affinity" (dict "podAntiAffinity" (dict $key $terms))) -}}
{{- end -}}
# Kubernetes would set HOLDFAST_PORT and others for the Service holdfast.
enableServiceLinks: false
securityContext:
  {{- toYaml $root.Values.podSecurityContext | nindent 2 }}
{{- with $root.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key := list "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
{{- with get $program $key }}
{{ toYaml (dict $key .) }}
{{- end }}
{{- end }}
{{- end }}

{{/* What every container has: (list $ OPTIONS), with `resources`, and optionally `image` and `writableRoot`. */}}
{{- define "holdfast.container" -}}
{{- $root := first . -}}
{{- $options := last . -}}
image: {{ $options.image | default (include "holdfast.image" $root) | quote }}
{{- with $root.Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
# A program's last error then shows in the pod's status, from which the recovery daemon quotes it.
terminationMessagePolicy: FallbackToLogsOnError
{{- with $options.resources }}
resources:
  {{- toYaml . | nindent 2 }}
{{- end }}
securityContext:
  allowPrivilegeEscalation: false
  {{- if not $options.writableRoot }}
  readOnlyRootFilesystem: true
  {{- end }}
  capabilities:
    drop: [ALL]
{{- end }}

{{/* The lines under a probe: (list $ PATH PORT). The kubelet does not verify the certificate. */}}
{{- define "holdfast.httpGet" -}}
httpGet:
  path: {{ index . 1 }}
  port: {{ index . 2 }}
  {{- if (first .).Values.security.enabled }}
  scheme: HTTPS
  {{- end }}
{{- end }}

{{/* The mount of a program's own Secret. It has no subPath, which would hide renewed files from the program. */}}
{{- define "holdfast.secretMount" -}}
- name: secret
  mountPath: /etc/holdfast/secret
  readOnly: true
{{- end }}

{{/* The volume for that mount, given the Secret's name. The pod waits until the controller has made the Secret. */}}
{{- define "holdfast.secretVolume" -}}
- name: secret
  secret:
    secretName: {{ . }}
    # 0440: the files belong to root and to the pod's fsGroup.
    defaultMode: 288
{{- end }}

{{/* The lines under a claim's `spec`, given a `storage` of the values. */}}
{{- define "holdfast.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests:
    storage: {{ .size }}
{{- end }}

{{/* A ServiceAccount, and the binding to the Role of the same name: (list $ NAME). */}}
{{- define "holdfast.account" -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "holdfast.metadata" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "holdfast.metadata" . | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ last . }}
subjects:
  - kind: ServiceAccount
    name: {{ last . }}
    namespace: {{ quote (first .).Release.Namespace }}
{{- end }}

{{/* The variables with which `holdfast` reaches the cluster from any namespace, as the lines of a YAML map. */}}
{{- define "holdfast.clientVariables" -}}
HOLDFAST_COORDINATORS: {{ include "holdfast.scheme" . }}://holdfast.{{ .Release.Namespace }}.svc:{{ int .Values.service.port }}
{{- if .Values.security.enabled }}
HOLDFAST_CA: /etc/holdfast/secret/ca.crt
HOLDFAST_TOKEN_FILE: /etc/holdfast/secret/token
{{- end }}
{{- end }}
