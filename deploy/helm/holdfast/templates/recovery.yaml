{{- $daemon := .Values.recovery -}}
{{- $labels := dict "app" "recovery" -}}
{{- $configFile := print (include "holdfast.configFolder" .) "/recovery_config.json" -}}
{{- $command := concat (list "recovery" "--config" $configFile "--interval" (toString $daemon.interval) "--daemon") $daemon.extraArgs -}}
{{ include "holdfast.account" (list . "recovery") }}
---
# It looks at the coordinators' pods, and deletes one that is stuck; the StatefulSet makes it again.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "holdfast.metadata" (list . "recovery") | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [{{ include "holdfast.nodePods" . }}]
    verbs: [get, delete]
  # These say why a pod is missing or waits.
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [coordinator]
    verbs: [get]
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  # The revision to which a failed rollout can be undone.
  - apiGroups: [apps]
    resources: [controllerrevisions]
    verbs: [get]
{{- if $daemon.readMachines }}
{{- $name := print "holdfast-recovery-" .Release.Namespace }}
---
# It reads the zone of a pod's machine, and whether that machine is ready.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: recovery
    namespace: {{ quote .Release.Namespace }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "holdfast.metadata" (list . "recovery" $labels) | nindent 2 }}
spec:
  # Prometheus, the monitor and operators must reach the daemon most of all when it is in trouble.
  publishNotReadyAddresses: true
  selector:
    app: recovery
  ports:
    - port: 8070
      name: http
      {{- if .Values.security.enabled }}
      appProtocol: https
      {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "holdfast.metadata" (list . "recovery") | nindent 2 }}
spec:
  serviceName: recovery
  replicas: 1
  selector:
    matchLabels:
      app: recovery
  template:
    metadata:
      {{- $annotations := dict "holdfast/config" (include "holdfast.recoveryConfig" . | sha256sum) }}
      {{- include "holdfast.podMetadata" (list . $labels $annotations $daemon) | nindent 6 }}
    spec:
      {{- include "holdfast.podSpec" (list . $daemon) | nindent 6 }}
      serviceAccountName: recovery
      containers:
        - name: recovery
          {{- include "holdfast.container" (list . $daemon) | nindent 10 }}
          {{- /* Both cases set `command`, because Helm never removes a field that it took over from kubectl. */}}
          {{- if .Values.security.enabled }}
          command: [recovery]
          args: {{ rest $command | toJson }}
          {{- else }}
          command: [sh, -c]
          args:
            - |
              umask 077
              [ -s /data/webhook_token ] || head -c 32 /dev/urandom | base64 >/data/webhook_token
              # `fsGroup` opens it to the group.
              chmod 600 /data/webhook_token
              exec {{ join " " $command }}
          {{- end }}
          # For `holdfast` in this container.
          env:
            {{- include "holdfast.env" (list (include "holdfast.recoveryVariables" .) $daemon.env) | nindent 12 }}
          ports:
            - containerPort: 8070
              name: http
          livenessProbe:
            {{- include "holdfast.httpGet" (list . "/api/health/live" "http") | nindent 12 }}
            initialDelaySeconds: 60
            timeoutSeconds: 5
            failureThreshold: 6
          # Not /api/health, which fails while the daemon is halted: a StatefulSet updates no pod that is not ready.
          readinessProbe:
            {{- include "holdfast.httpGet" (list . "/api/health/live" "http") | nindent 12 }}
            timeoutSeconds: 5
          volumeMounts:
            - name: config
              mountPath: {{ include "holdfast.configFolder" . }}
            - name: data
              mountPath: /data
            - name: tmp
              mountPath: /tmp
            {{- if .Values.security.enabled }}
            {{- include "holdfast.secretMount" . | nindent 12 }}
            {{- end }}
            {{- with $daemon.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: recovery
        - name: tmp
          emptyDir: {}
        {{- if .Values.security.enabled }}
        {{- include "holdfast.secretVolume" "holdfast-recovery" | nindent 8 }}
        {{- end }}
        {{- with $daemon.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "holdfast.claim" $daemon.storage | nindent 8 }}
