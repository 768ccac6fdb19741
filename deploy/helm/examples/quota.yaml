# For a namespace whose ResourceQuota counts `limits.cpu` or `limits.memory`, and so refuses a pod without them.
#
# With three nodes and two workers, the limits add up to 13 cores and 17.5 GiB. `helm test`, and an upgrade to another
# image, briefly need 1 core and 2 GiB more. The client needs 1 core and 1 GiB in its own namespace.
coordinator:
  resources:
    limits: {cpu: "2", memory: 2Gi}
monitor:
  resources:
    limits: {cpu: "1", memory: 1Gi}
recovery:
  resources:
    limits: {cpu: "1", memory: 512Mi}
controller:
  resources:
    limits: {cpu: "1", memory: 2Gi}
workers:
  defaults:
    resources:
      limits: {cpu: "2", memory: 4Gi}
ci:
  client:
    resources:
      limits: {cpu: "1", memory: 1Gi}
