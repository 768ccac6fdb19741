# For the strict profile: the user id that OpenShift might choose, and the machines' taint.
podSecurityContext: {runAsUser: 1000680000, fsGroup: 1000680000, runAsGroup: null}
allPods:
  tolerations:
    - {key: dedicated, value: ci, effect: NoSchedule}
