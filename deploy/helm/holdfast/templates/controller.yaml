{{- $controller := .Values.controller -}}
{{- $backups := .Values.backups -}}
{{- $labels := dict "app" "controller" -}}
{{ include "holdfast.account" (list . "controller") }}
---
# Kubernetes can't limit `create` or `list` to names.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "holdfast.metadata" (list . "controller") | nindent 2 }}
rules:
  # It follows the count, holds rollouts, and keeps its state in a ConfigMap.
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [coordinator]
    verbs: [get, patch]
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [holdfast-state]
    verbs: [get, patch]
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
  # A restore restarts the nodes, and a held rollout those that are down.
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [{{ include "holdfast.nodePods" . }}]
    verbs: [get, delete]
  {{- if .Values.security.enabled }}
  # It makes and renews its own Secrets, and reads yours.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames:
      {{- range list "authority" "coordinator" "monitor" "recovery" "worker" "prometheus" "alertmanager" "admin" "ci" }}
      - holdfast-{{ . }}
      {{- end }}
    verbs: [get, patch]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [holdfast-users, holdfast-coordinator-tls, holdfast-monitor-tls, holdfast-recovery-tls]
    verbs: [get]
  # It restarts the programs that read users or a token only when they start, and waits for them.
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [monitor]
    verbs: [get, patch]
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [recovery]
    verbs: [get]
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [list, patch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "holdfast.metadata" (list . "controller" $labels) | nindent 2 }}
spec:
  # During a restore, the nodes fetch the backup from here.
  publishNotReadyAddresses: true
  selector:
    app: controller
  ports:
    - port: 8060
      name: http
    - port: 8061
      name: restore
{{- if and $backups.enabled (not $backups.existingClaim) }}
---
# Not a claim template, which could be neither added to a running StatefulSet nor resized.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "holdfast.metadata" (list . "holdfast-backups") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  {{- include "holdfast.claim" $backups.storage | nindent 2 }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "holdfast.metadata" (list . "controller") | nindent 2 }}
spec:
  serviceName: controller
  replicas: 1
  # Otherwise a pod that never got ready, as with a mistyped image, would outlast the rollback.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: controller
  template:
    metadata:
      {{- include "holdfast.podMetadata" (list . $labels (dict) $controller) | nindent 6 }}
    spec:
      {{- include "holdfast.podSpec" (list . $controller) | nindent 6 }}
      serviceAccountName: controller
      containers:
        - name: controller
          {{- include "holdfast.container" (list . $controller) | nindent 10 }}
          args:
            - holdfast
            - kubernetes
            - controller
            {{- if .Values.security.enabled }}
            - --secure
            - --cluster-domain={{ .Values.clusterDomain }}
            {{- range .Values.service.extraNames }}
            - {{ print "--extra-name=" . | quote }}
            {{- end }}
            {{- range .Values.security.existingSecrets }}
            - --existing={{ . }}
            {{- end }}
            {{- range without .Values.ci.namespaces .Release.Namespace }}
            - --ci-namespace={{ . }}
            {{- end }}
            {{- end }}
            {{- if $backups.enabled }}
            - --backups=/backups
            - --backup-at={{ $backups.at }}
            - --keep={{ int $backups.keep }}
            {{- end }}
          # Also for `holdfast` in this container, where operators give their orders.
          env:
            {{- include "holdfast.env" (list (include "holdfast.controllerVariables" .) $controller.env) | nindent 12 }}
          ports:
            - containerPort: 8060
              name: http
            - containerPort: 8061
              name: restore
          livenessProbe:
            httpGet:
              path: /api/health/live
              port: http
            initialDelaySeconds: 60
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /api/health/live
              port: http
            periodSeconds: 3
            timeoutSeconds: 2
          volumeMounts:
            - name: tmp
              mountPath: /tmp
            {{- if .Values.security.enabled }}
            - name: credentials
              mountPath: /run/holdfast
            {{- end }}
            {{- if $backups.enabled }}
            - name: backups
              mountPath: /backups
            {{- end }}
            {{- with $controller.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- if .Values.security.enabled }}
        # The controller fills it from the Secrets, which don't exist yet when it first starts.
        - name: credentials
          emptyDir:
            medium: Memory
        {{- end }}
        {{- if $backups.enabled }}
        - name: backups
          persistentVolumeClaim:
            claimName: {{ $backups.existingClaim | default "holdfast-backups" | quote }}
        {{- end }}
        {{- with $controller.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
