# Five coordinators, which survive the loss of two. Apply this over a cluster of three to grow it, and ../base to shrink it.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: holdfast
resources:
  - ../base
# The count stands twice: as the number of pods, and as the number of members that the controller keeps.
replicas:
  - name: coordinator
    count: 5
patches:
  - target:
      kind: StatefulSet
      name: coordinator
    patch: |-
      - op: replace
        path: /metadata/annotations/holdfast~1replicas
        value: "5"
