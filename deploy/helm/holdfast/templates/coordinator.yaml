{{- $node := .Values.coordinator -}}
{{- $labels := dict "app" "coordinator" -}}

{{- /* What the node's container and its init container share. */ -}}
{{- define "holdfast.nodeEnvironment" -}}
env:
  {{- include "holdfast.env" (list (include "holdfast.nodeVariables" .) .Values.coordinator.env) | nindent 2 }}
volumeMounts:
  - name: data
    mountPath: /data
  - name: tmp
    mountPath: /tmp
  {{- if .Values.security.enabled }}
  {{- include "holdfast.secretMount" . | nindent 2 }}
  {{- end }}
  {{- with .Values.coordinator.volumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{- /*
A pod reserves the largest request of its containers, so the init container asks for little, and an overlay can lower the
node's. But the pod's class is Guaranteed only if the requests of both equal their limits.
*/ -}}
{{- $initResources := deepCopy ($node.resources | default dict) -}}
{{- if not (dig "limits" "cpu" "" $initResources) -}}
  {{- $_ := set $initResources "requests" (dict "cpu" "10m" "memory" "32Mi") -}}
{{- end -}}

# Names of the pods, for each other. A node that is not ready yet has to be found, too.
apiVersion: v1
kind: Service
metadata:
  {{- include "holdfast.metadata" (list . "coordinator" $labels) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: coordinator
  ports:
    - port: 8080
      name: coordinator
    - port: 9090
      name: metrics
---
# For clients: the coordinators that take requests.
apiVersion: v1
kind: Service
metadata:
  {{- include "holdfast.metadata" (list . "holdfast") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if ne .Values.service.type "ClusterIP" }}
  type: {{ .Values.service.type }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy | default "Local" }}
  {{- end }}
  {{- /* The field would override the annotation, which may be narrower. */}}
  {{- $hasOwnRanges := hasKey (.Values.service.annotations | default dict) "service.beta.kubernetes.io/load-balancer-source-ranges" }}
  {{- if and (eq .Values.service.type "LoadBalancer") .Values.service.allowedCidrs (not $hasOwnRanges) }}
  loadBalancerSourceRanges: {{ toJson .Values.service.allowedCidrs }}
  {{- end }}
  selector:
    app: coordinator
  ports:
    - port: {{ int .Values.service.port }}
      name: coordinator
      {{- if ne (int .Values.service.port) 8080 }}
      targetPort: 8080
      {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "holdfast.metadata" (list . "coordinator") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: coordinator
---
{{ include "holdfast.account" (list . "coordinator") }}
---
# A pod that starts or ends reads the count and the controller's state, and records its own removal or restore there.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "holdfast.metadata" (list . "coordinator") | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [coordinator]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [holdfast-state]
    verbs: [get, patch]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "holdfast.metadata" (list . "coordinator") | nindent 2 }}
  annotations:
    # The number of members. `kubectl scale` changes only `replicas`, and so removes nobody.
    holdfast/replicas: {{ int .Values.replicas | quote }}
spec:
  selector:
    matchLabels:
      app: coordinator
  serviceName: coordinator
  replicas: {{ int .Values.replicas }}
  # The first start needs all of them. Updates go one by one, and wait until the last one is ready.
  # `updateStrategy` is left to the controller, which holds a rollout while a node is down.
  podManagementPolicy: Parallel
  template:
    metadata:
      {{- $annotations := dict "kubectl.kubernetes.io/default-container" "coordinator" }}
      {{- include "holdfast.podMetadata" (list . $labels $annotations $node) | nindent 6 }}
    spec:
      {{- /* The scheduler ignores all soft constraints on a machine without a zone, but not an anti-affinity. */}}
      {{- include "holdfast.podSpec" (list . (merge (dict "avoids" "coordinator") $node)) | nindent 6 }}
      serviceAccountName: coordinator
      automountServiceAccountToken: true
      # On SIGTERM a node transfers leadership first, then ends its requests.
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: {{ $node.spread.machines }}
          labelSelector:
            matchLabels:
              app: coordinator
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: {{ $node.spread.zones }}
          labelSelector:
            matchLabels:
              app: coordinator
      initContainers:
        # It waits for a new node's admission, and carries out an ordered restore.
        - name: enter
          {{- include "holdfast.container" (list . (dict "resources" $initResources)) | nindent 10 }}
          args: [holdfast, kubernetes, enter]
          {{- include "holdfast.nodeEnvironment" . | nindent 10 }}
      containers:
        - name: coordinator
          {{- include "holdfast.container" (list . $node) | nindent 10 }}
          ports:
            - containerPort: 8080
              name: coordinator
            - containerPort: 9090
              name: metrics
          {{- include "holdfast.nodeEnvironment" . | nindent 10 }}
          # No liveness probe: the kubelet would kill a silent node that may hold the only good copy of the state, and
          # a running pod's probe can't be turned off. The recovery daemon restarts a hung node once that is safe.
          readinessProbe:
            {{- include "holdfast.httpGet" (list . "/api/health/ready" "coordinator") | nindent 12 }}
            periodSeconds: 3
            timeoutSeconds: 2
          lifecycle:
            # When the count is lowered, a node keeps voting until it is removed, for at most 40 seconds.
            preStop:
              exec:
                command: [holdfast, kubernetes, leave]
      volumes:
        - name: tmp
          emptyDir: {}
        {{- if .Values.security.enabled }}
        {{- include "holdfast.secretVolume" "holdfast-coordinator" | nindent 8 }}
        {{- end }}
        {{- with $node.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "holdfast.claim" $node.storage | nindent 8 }}
