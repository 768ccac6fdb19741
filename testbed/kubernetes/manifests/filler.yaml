# Somebody else's pod, which reserves half of a machine's processors.
apiVersion: v1
kind: Pod
metadata:
  name: filler-MACHINE
spec:
  nodeName: MACHINE
  terminationGracePeriodSeconds: 0
  securityContext: {runAsNonRoot: true, runAsUser: 10001, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: filler
      image: localhost/pause:lab
      resources: {requests: {cpu: "CORES"}}
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
