# The chart's defaults, but with requests that let a whole installation fit on two cores.
image: {repository: localhost/holdfast, tag: lab}
coordinator:
  resources: &small
    requests: {cpu: 50m, memory: 16Mi}
monitor:
  resources: *small
controller:
  resources: *small
recovery:
  resources: *small
  config:
    alerts: {webhook_url: "http://10.77.0.1:9095/page"}
workers:
  defaults:
    slots: 2
    resources:
      requests: {cpu: 50m, memory: 16Mi, ephemeral-storage: 100Mi}
ci:
  namespaces: [ci]
  client:
    enabled: true
    resources: *small
