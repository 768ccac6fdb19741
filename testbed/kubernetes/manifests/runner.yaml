# The pod of a CI job. It stays on the first machine, which no event drains or powers off.
apiVersion: v1
kind: Pod
metadata:
  name: runner
spec:
  nodeName: node1
  terminationGracePeriodSeconds: 0
  securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: runner
      image: localhost/holdfast:lab
      command: [sh, -c, "mkdir -p /builds/shop && cp /suite/* /builds/shop && exec sleep infinity"]
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      env:
        - {name: HOME, value: /data}
      # The chart provides this ConfigMap and the Secret below. The Kustomize folders provide neither.
      envFrom:
        - configMapRef: {name: holdfast-ci, optional: true}
      volumeMounts:
        - {name: suite, mountPath: /suite}
        - {name: secret, mountPath: /etc/holdfast/secret}
  volumes:
    - name: suite
      configMap: {name: suite}
    - name: secret
      secret: {secretName: holdfast-ci, optional: true, defaultMode: 0440}
