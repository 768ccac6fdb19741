# Google Kubernetes Engine, a regional cluster: a coordinator in each zone, on fast disks, behind a load balancer that only the private network reaches.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: holdfast
resources:
  - ../base
patches:
  - target:
      kind: StatefulSet
      name: coordinator
    patch: |-
      - op: replace
        path: /spec/template/spec/topologySpreadConstraints/1/whenUnsatisfiable
        value: DoNotSchedule
      - op: add
        path: /spec/volumeClaimTemplates/0/spec/storageClassName
        value: premium-rwo
  - target:
      kind: Service
      name: ^holdfast$
    patch: |-
      - op: add
        path: /spec/type
        value: LoadBalancer
      # Otherwise the NetworkPolicy sees the machines' addresses instead of the clients'.
      - op: add
        path: /spec/externalTrafficPolicy
        value: Local
      - op: add
        path: /metadata/annotations
        value:
          networking.gke.io/load-balancer-type: Internal
  - target:
      kind: NetworkPolicy
      name: coordinator
    patch: |-
      - op: add
        path: /spec/ingress/1/from/-
        value:
          ipBlock:
            # A placeholder: name the subnet of your clients and of the load balancer. Without authentication,
            # everyone in it can run commands on the workers.
            cidr: 192.0.2.0/24
