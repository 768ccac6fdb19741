# Scraping and alert rules for the Prometheus Operator: kubectl apply -k deploy/prometheus-operator
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: holdfast
resources:
  - service_monitor.yaml
  - rules.yaml
labels:
  - pairs:
      app.kubernetes.io/part-of: holdfast
      # Add the labels that your Prometheus selects by. For kube-prometheus-stack that is its Helm release:
      # release: kube-prometheus-stack
