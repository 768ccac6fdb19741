# A cluster of three coordinators with workers, monitor and recovery daemon: kubectl apply -k deploy/kubernetes/base
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: holdfast
resources:
  - namespace.yaml
  - network_policies.yaml
  - coordinator.yaml
  - worker.yaml
  - monitor.yaml
  - recovery.yaml
  - controller.yaml
labels:
  - pairs:
      app.kubernetes.io/part-of: holdfast
images:
  - name: holdfast
    newName: registry.example/holdfast
    newTag: 0.5.0
configMapGenerator:
  - name: recovery
    files:
      - recovery_config.json
