# Generated from deploy/helm/holdfast by scripts/kubernetes.sh.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: controller
---
# Kubernetes can't limit `create` or `list` to names.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: controller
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
    resourceNames: [coordinator-0, coordinator-1, coordinator-2, coordinator-3, coordinator-4, coordinator-5, coordinator-6]
    verbs: [get, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: controller
subjects:
  - kind: ServiceAccount
    name: controller
---
apiVersion: v1
kind: Service
metadata:
  name: controller
  labels:
    app: controller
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
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: controller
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
      labels:
        app: controller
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
      serviceAccountName: controller
      containers:
        - name: controller
          image: holdfast
          # A program's last error then shows in the pod's status, from which the recovery daemon quotes it.
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 50m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          args:
            - holdfast
            - kubernetes
            - controller
          # Also for `holdfast` in this container, where operators give their orders.
          env:
            - name: HOLDFAST_COORDINATORS
              value: coordinator-0.coordinator:8080,coordinator-1.coordinator:8080,coordinator-2.coordinator:8080
            - name: HOLDFAST_MONITOR
              value: http://monitor:8090
            - name: HOLDFAST_RECOVERY
              value: http://recovery:8070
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
      volumes:
        - name: tmp
          emptyDir: {}
