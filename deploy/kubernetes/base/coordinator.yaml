# Generated from deploy/helm/holdfast by scripts/kubernetes.sh.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: coordinator
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: coordinator
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: coordinator
---
# A pod that starts or ends reads the count and the controller's state, and records its own removal or restore there.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: coordinator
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
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: coordinator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: coordinator
subjects:
  - kind: ServiceAccount
    name: coordinator
---
# Names of the pods, for each other. A node that is not ready yet has to be found, too.
apiVersion: v1
kind: Service
metadata:
  name: coordinator
  labels:
    app: coordinator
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
  name: holdfast
spec:
  selector:
    app: coordinator
  ports:
    - port: 8080
      name: coordinator
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coordinator
  annotations:
    # The number of members. `kubectl scale` changes only `replicas`, and so removes nobody.
    holdfast/replicas: "3"
spec:
  selector:
    matchLabels:
      app: coordinator
  serviceName: coordinator
  replicas: 3
  # The first start needs all of them. Updates go one by one, and wait until the last one is ready.
  # `updateStrategy` is left to the controller, which holds a rollout while a node is down.
  podManagementPolicy: Parallel
  template:
    metadata:
      labels:
        app: coordinator
      annotations:
        kubectl.kubernetes.io/default-container: coordinator
    spec:
      # Kubernetes would set HOLDFAST_PORT and others for the Service holdfast.
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app: coordinator
              topologyKey: kubernetes.io/hostname
            weight: 100
      serviceAccountName: coordinator
      automountServiceAccountToken: true
      # On SIGTERM a node transfers leadership first, then ends its requests.
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app: coordinator
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app: coordinator
      initContainers:
        # It waits for a new node's admission, and carries out an ordered restore.
        - name: enter
          image: holdfast
          # A program's last error then shows in the pod's status, from which the recovery daemon quotes it.
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 10m
              memory: 32Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          args: [holdfast, kubernetes, enter]
          env:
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
              value: coordinator-0.coordinator:8080,coordinator-1.coordinator:8080,coordinator-2.coordinator:8080
            # For requests by these names.
            - name: HOLDFAST_HOST_NAMES
              value: '["holdfast","holdfast.holdfast","$(HOST).coordinator.holdfast","holdfast.holdfast.svc","$(HOST).coordinator.holdfast.svc","holdfast.holdfast.svc.cluster.local","$(HOST).coordinator.holdfast.svc.cluster.local"]'
            # A pod's bare name resolves nowhere else.
            - name: HOLDFAST_HOST
              value: $(HOST).coordinator
            # PEERS need not list every member.
            - name: HOLDFAST_PEERS_ARE_SEEDS
              value: "true"
          volumeMounts:
            - name: data
              mountPath: /data
            - name: tmp
              mountPath: /tmp
      containers:
        - name: coordinator
          image: holdfast
          # A program's last error then shows in the pod's status, from which the recovery daemon quotes it.
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          ports:
            - containerPort: 8080
              name: coordinator
            - containerPort: 9090
              name: metrics
          env:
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
              value: coordinator-0.coordinator:8080,coordinator-1.coordinator:8080,coordinator-2.coordinator:8080
            # For requests by these names.
            - name: HOLDFAST_HOST_NAMES
              value: '["holdfast","holdfast.holdfast","$(HOST).coordinator.holdfast","holdfast.holdfast.svc","$(HOST).coordinator.holdfast.svc","holdfast.holdfast.svc.cluster.local","$(HOST).coordinator.holdfast.svc.cluster.local"]'
            # A pod's bare name resolves nowhere else.
            - name: HOLDFAST_HOST
              value: $(HOST).coordinator
            # PEERS need not list every member.
            - name: HOLDFAST_PEERS_ARE_SEEDS
              value: "true"
          volumeMounts:
            - name: data
              mountPath: /data
            - name: tmp
              mountPath: /tmp
          # No liveness probe: the kubelet would kill a silent node that may hold the only good copy of the state, and
          # a running pod's probe can't be turned off. The recovery daemon restarts a hung node once that is safe.
          readinessProbe:
            httpGet:
              path: /api/health/ready
              port: coordinator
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
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
