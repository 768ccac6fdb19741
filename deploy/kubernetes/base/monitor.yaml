# Generated from deploy/helm/holdfast by scripts/kubernetes.sh.
apiVersion: v1
kind: Service
metadata:
  name: monitor
  labels:
    app: monitor
spec:
  # The pages and metrics of a stalled monitor say that it has stalled.
  publishNotReadyAddresses: true
  selector:
    app: monitor
  ports:
    - port: 8090
      name: http
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: monitor
spec:
  serviceName: monitor
  replicas: 1
  selector:
    matchLabels:
      app: monitor
  template:
    metadata:
      labels:
        app: monitor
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
      containers:
        - name: monitor
          image: holdfast
          # A program's last error then shows in the pod's status, from which the recovery daemon quotes it.
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 100m
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          args:
            - monitor
            # By name: the address of a pod that was replaced would be asked for a while.
            - --nodes=coordinator-0.coordinator:8080,coordinator-1.coordinator:8080,coordinator-2.coordinator:8080
            - --listen=0.0.0.0:8090
            - --output-dir=/data
            - --recovery=http://recovery:8070
            - --client-url=http://holdfast:8080
          env:
            # For `holdfast` in this container.
            - name: HOLDFAST_COORDINATORS
              value: coordinator-0.coordinator:8080,coordinator-1.coordinator:8080,coordinator-2.coordinator:8080
          ports:
            - containerPort: 8090
              name: http
          livenessProbe:
            httpGet:
              path: /api/health
              port: http
            initialDelaySeconds: 60
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /api/health
              port: http
            timeoutSeconds: 5
          volumeMounts:
            - name: data
              mountPath: /data
            - name: tmp
              mountPath: /tmp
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
            storage: 10Gi
