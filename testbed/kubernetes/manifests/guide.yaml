# The StatefulSet and the Service of the operator guide, unchanged but for the image.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coordinator
spec:
  selector:
    matchLabels:
      app: coordinator
  serviceName: "coordinator"
  replicas: 3
  template:
    metadata:
      labels:
        app: coordinator
    spec:
      containers:
      - name: coordinator
        image: localhost/holdfast:lab
        ports:
        - containerPort: 8080
          name: coordinator
        volumeMounts:
        - name: data
          mountPath: /data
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
          value: "/data"
        - name: ENABLE_REDUNDANCY
          value: "true"
        - name: PEERS
          value: "coordinator-0.coordinator:8080,coordinator-1.coordinator:8080,coordinator-2.coordinator:8080"
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ "ReadWriteOnce" ]
      resources:
        requests:
          storage: 10Gi
---
apiVersion: v1
kind: Service
metadata:
  name: coordinator
spec:
  clusterIP: None
  selector:
    app: coordinator
  ports:
  - port: 8080
    name: coordinator
