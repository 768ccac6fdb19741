{{- range $namespace := .Values.ci.namespaces }}
---
# For `envFrom` in a CI pod.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "holdfast.metadata" (list $ "holdfast-ci" (dict) $namespace) | nindent 2 }}
data:
  {{- include "holdfast.clientVariables" $ | nindent 2 }}
{{- if and $.Values.security.enabled (ne $namespace $.Release.Namespace) }}
---
# The controller keeps a Secret there, with a token and the CA certificate.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "holdfast.metadata" (list $ "holdfast-ci" (dict) $namespace) | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [holdfast-ci]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "holdfast.metadata" (list $ "holdfast-ci" (dict) $namespace) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: holdfast-ci
subjects:
  - kind: ServiceAccount
    name: controller
    namespace: {{ quote $.Release.Namespace }}
{{- end }}
{{- end }}

{{- $client := .Values.ci.client }}
{{- if and $client.enabled .Values.ci.namespaces }}
{{- $image := $client.image | default (include "holdfast.pools" . | fromJson | dig "default" "image" "") }}
---
# A StatefulSet gives the pod a name that commands can use.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "holdfast.metadata" (list . "holdfast-client" (dict) (first .Values.ci.namespaces)) | nindent 2 }}
spec:
  serviceName: holdfast-client
  replicas: 1
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: holdfast-client
  template:
    metadata:
      {{- $annotations := dict "kubectl.kubernetes.io/default-container" "client" }}
      {{- include "holdfast.podMetadata" (list . (dict "app" "holdfast-client") $annotations $client) | nindent 6 }}
    spec:
      {{- include "holdfast.podSpec" (list . $client) | nindent 6 }}
      automountServiceAccountToken: false
      # As process 1, `sleep` ignores SIGTERM.
      terminationGracePeriodSeconds: 1
      containers:
        - name: client
          {{- $options := dict "image" $image "resources" $client.resources "writableRoot" true }}
          {{- include "holdfast.container" (list . $options) | nindent 10 }}
          command: [sleep, infinity]
          workingDir: /workspace/project
          envFrom:
            - configMapRef:
                name: holdfast-ci
          volumeMounts:
            - name: project
              mountPath: /workspace/project
            {{- if .Values.security.enabled }}
            {{- include "holdfast.secretMount" . | nindent 12 }}
            {{- end }}
      volumes:
        - name: project
          emptyDir: {}
        {{- if .Values.security.enabled }}
        {{- include "holdfast.secretVolume" "holdfast-ci" | nindent 8 }}
        {{- end }}
{{- end }}
