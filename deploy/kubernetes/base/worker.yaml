# Generated from deploy/helm/holdfast by scripts/kubernetes.sh.
# Workers run your tests, so their image needs your tools. Build it FROM Holdfast's.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
  labels:
    app: worker
    app.kubernetes.io/component: worker
spec:
  replicas: 2
  # A worker has no probe. Without this, workers that fail at once would replace all that work.
  minReadySeconds: 5
  # Old workers go first, so that a rollout needs no room for further pods.
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 0, maxUnavailable: 25%}
  selector:
    matchLabels:
      app: worker
  template:
    metadata:
      labels:
        app: worker
        app.kubernetes.io/component: worker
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
      automountServiceAccountToken: false
      # Tests that still run after --drain-seconds go back to the cluster.
      terminationGracePeriodSeconds: 300
      containers:
        - name: worker
          image: holdfast
          # A program's last error then shows in the pod's status, from which the recovery daemon quotes it.
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests:
              cpu: "1"
              ephemeral-storage: 12Gi
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          args:
            - holdfast
            - worker
            - --slots
            - "auto"
            - --drain-seconds
            - "240"
            - --labels=pool=default
          env:
            - name: HOLDFAST_COORDINATORS
              value: coordinator-0.coordinator:8080,coordinator-1.coordinator:8080,coordinator-2.coordinator:8080
