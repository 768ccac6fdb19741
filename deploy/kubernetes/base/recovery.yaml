# Generated from deploy/helm/holdfast by scripts/kubernetes.sh.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: recovery
---
# It looks at the coordinators' pods, and deletes one that is stuck; the StatefulSet makes it again.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: recovery
rules:
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [coordinator-0, coordinator-1, coordinator-2, coordinator-3, coordinator-4, coordinator-5, coordinator-6]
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
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: recovery
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: recovery
subjects:
  - kind: ServiceAccount
    name: recovery
---
apiVersion: v1
kind: Service
metadata:
  name: recovery
  labels:
    app: recovery
spec:
  # Prometheus, the monitor and operators must reach the daemon most of all when it is in trouble.
  publishNotReadyAddresses: true
  selector:
    app: recovery
  ports:
    - port: 8070
      name: http
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: recovery
spec:
  serviceName: recovery
  replicas: 1
  selector:
    matchLabels:
      app: recovery
  template:
    metadata:
      labels:
        app: recovery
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
      serviceAccountName: recovery
      containers:
        - name: recovery
          image: holdfast
          # A program's last error then shows in the pod's status, from which the recovery daemon quotes it.
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 50m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          command: [sh, -c]
          args:
            - |
              umask 077
              [ -s /data/webhook_token ] || head -c 32 /dev/urandom | base64 >/data/webhook_token
              # `fsGroup` opens it to the group.
              chmod 600 /data/webhook_token
              exec recovery --config /etc/holdfast/recovery_config.json --interval 2 --daemon
          # For `holdfast` in this container.
          env:
            - name: HOLDFAST_RECOVERY_TOKEN_FILE
              value: /data/webhook_token
            - name: HOLDFAST_COORDINATORS
              value: coordinator-0.coordinator:8080,coordinator-1.coordinator:8080,coordinator-2.coordinator:8080
            - name: HOLDFAST_MONITOR
              value: http://monitor:8090
          ports:
            - containerPort: 8070
              name: http
          livenessProbe:
            httpGet:
              path: /api/health/live
              port: http
            initialDelaySeconds: 60
            timeoutSeconds: 5
            failureThreshold: 6
          # Not /api/health, which fails while the daemon is halted: a StatefulSet updates no pod that is not ready.
          readinessProbe:
            httpGet:
              path: /api/health/live
              port: http
            timeoutSeconds: 5
          volumeMounts:
            - name: config
              mountPath: /etc/holdfast
            - name: data
              mountPath: /data
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: config
          configMap:
            name: recovery
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
