{{- range $name, $pool := include "holdfast.pools" . | fromJson }}
{{- $labels := dict "app" $pool.app "app.kubernetes.io/component" "worker" }}
{{- $taskLabels := list }}
{{- range $key, $value := $pool.labels }}
  {{- $taskLabels = append $taskLabels (print $key "=" $value) }}
{{- end }}
{{- if not $pool.exclusive }}
  {{- $taskLabels = append $taskLabels (print "pool=" $name) }}
{{- end }}
---
# Workers run your tests, so their image needs your tools. Build it FROM Holdfast's.
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "holdfast.metadata" (list $ $pool.app $labels) | nindent 2 }}
spec:
  {{- /* An upgrade must not undo what KEDA has set. */}}
  {{- if not $pool.autoscaling }}
  replicas: {{ int $pool.replicas }}
  {{- end }}
  # A worker has no probe. Without this, workers that fail at once would replace all that work.
  minReadySeconds: 5
  # Old workers go first, so that a rollout needs no room for further pods.
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 0, maxUnavailable: 25%}
  selector:
    matchLabels:
      app: {{ $pool.app }}
  template:
    metadata:
      {{- include "holdfast.podMetadata" (list $ $labels (dict) $pool) | nindent 6 }}
    spec:
      {{- include "holdfast.podSpec" (list $ $pool) | nindent 6 }}
      automountServiceAccountToken: false
      # Tests that still run after --drain-seconds go back to the cluster.
      terminationGracePeriodSeconds: {{ add $pool.drainSeconds 60 }}
      containers:
        - name: worker
          {{- $options := dict "image" $pool.image "resources" $pool.resources "writableRoot" true }}
          {{- include "holdfast.container" (list $ $options) | nindent 10 }}
          args:
            - holdfast
            - worker
            - --slots
            - {{ quote $pool.slots }}
            - --drain-seconds
            - {{ int $pool.drainSeconds | quote }}
            {{- with $taskLabels }}
            - --labels={{ join "," . }}
            {{- end }}
            {{- if $pool.exclusive }}
            - --only-label=pool={{ $name }}
            {{- end }}
            {{- range $pool.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            {{- include "holdfast.env" (list (include "holdfast.workerVariables" $) $pool.env) | nindent 12 }}
          {{- if or $.Values.security.enabled $pool.volumeMounts }}
          volumeMounts:
            {{- if $.Values.security.enabled }}
            {{- include "holdfast.secretMount" $ | nindent 12 }}
            {{- end }}
            {{- with $pool.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- end }}
      {{- if or $.Values.security.enabled $pool.volumes }}
      volumes:
        {{- if $.Values.security.enabled }}
        - name: secret
          secret:
            secretName: holdfast-worker
            items:
              - {key: ca.crt, path: ca.crt}
        {{- end }}
        {{- with $pool.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
{{- end }}
