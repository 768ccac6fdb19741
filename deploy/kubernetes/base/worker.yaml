# Workers run tests: build an image with your tools from the one of Holdfast, and name it here.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
spec:
  replicas: 2
  selector:
    matchLabels:
      app: worker
  template:
    metadata:
      labels:
        app: worker
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      # Tests that still run after --drain-seconds go back to the cluster.
      terminationGracePeriodSeconds: 300
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: worker
          image: holdfast
          args: [holdfast, worker, --slots, auto, --drain-seconds, "240"]
          env:
            - name: HOLDFAST_COORDINATORS
              value: coordinator-0.coordinator:8080,coordinator-1.coordinator:8080,coordinator-2.coordinator:8080
          resources:
            requests:
              cpu: "1"
              memory: 1Gi
              # Up to 10 GiB of projects (--cache-mb), and what the tests write.
              ephemeral-storage: 12Gi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
