{{- /* Refuses the wrong values that values.schema.json can't describe. This file renders nothing. */ -}}

{{- /* A quantity such as 500m or 2Gi as a plain number. */ -}}
{{- define "holdfast.number" -}}
{{- $units := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) -}}
{{ mulf (toString . | trimSuffix $unit) (get $units $unit) }}
{{- end -}}

{{- $pools := include "holdfast.pools" . | fromJson -}}

{{- if eq (toString .Values.enabled) "false" -}}
  {{- fail "enabled=false can't switch the chart off by itself. In the parent's Chart.yaml, give the dependency `condition: holdfast.enabled`." -}}
{{- end -}}
{{- if not .Values.image.repository -}}
  {{- fail "image.repository is not set. Build Holdfast's image, push it to your registry, and pass --set image.repository=REGISTRY/holdfast." -}}
{{- end -}}

{{- if not .Values.security.enabled -}}
  {{- if .Values.security.existingSecrets -}}
    {{- fail "security.existingSecrets needs security.enabled, without which no program reads a Secret." -}}
  {{- end -}}
  {{- if ne .Values.service.type "ClusterIP" -}}
    {{- fail (printf "service.type %s needs security.enabled, or whoever reaches the Service can run commands on the workers." .Values.service.type) -}}
  {{- end -}}
  {{- if .Values.monitoring.alertmanager.route.enabled -}}
    {{- fail "monitoring.alertmanager.route.enabled needs security.enabled, which makes the Secret with the daemon's token." -}}
  {{- end -}}
  {{- if .Values.ingress.enabled -}}
    {{- fail "ingress.enabled needs security.enabled, or whoever reaches the Ingress can read your tasks." -}}
  {{- end -}}
{{- end -}}

{{- if and (ne .Values.service.type "ClusterIP") .Values.networkPolicies.enabled (not .Values.service.allowedCidrs) -}}
  {{- fail (printf "service.type %s needs service.allowedCidrs, or the NetworkPolicy blocks its clients." .Values.service.type) -}}
{{- end -}}
{{- if and .Values.service.allowedCidrs (not .Values.networkPolicies.enabled) (ne .Values.service.type "LoadBalancer") -}}
  {{- fail "service.allowedCidrs needs networkPolicies.enabled or a LoadBalancer, or nothing keeps other addresses out." -}}
{{- end -}}
{{- if and .Values.service.externalTrafficPolicy (eq .Values.service.type "ClusterIP") -}}
  {{- fail "service.externalTrafficPolicy needs the service.type NodePort or LoadBalancer." -}}
{{- end -}}
{{- if and .Values.ingress.enabled (not .Values.ingress.host) -}}
  {{- fail "ingress.enabled needs ingress.host, the name under which people open the cluster view." -}}
{{- end -}}
{{- if and .Values.ci.client.enabled (not .Values.ci.namespaces) -}}
  {{- fail "ci.client.enabled needs a namespace in ci.namespaces." -}}
{{- end -}}
{{- if and .Values.backups.existingClaim (not .Values.backups.enabled) -}}
  {{- fail "backups.existingClaim needs backups.enabled." -}}
{{- end -}}

{{- $programs := pick .Values "coordinator" "monitor" "recovery" "controller" -}}
{{- $_ := set $programs "ci.client" .Values.ci.client -}}
{{- range $name, $pool := $pools -}}
  {{- $key := print "workers.pools." $name -}}
  {{- $_ := set $programs $key $pool -}}

  {{- if hasKey ($pool.labels | default dict) "pool" -}}
    {{- fail (printf "%s.labels can't set `pool`, because the chart sets pool=%s." $key $name) -}}
  {{- end -}}
  {{- $selected := get ($pool.nodeSelector | default dict) "kubernetes.io/arch" -}}
  {{- if and $pool.architecture $selected (ne $selected $pool.architecture) -}}
    {{- fail (printf "%s.architecture is %s, but its nodeSelector asks for %s." $key $pool.architecture $selected) -}}
  {{- end -}}
  {{- with $pool.autoscaling -}}
    {{- if not $.Values.keda.prometheusUrl -}}
      {{- fail (printf "%s.autoscaling needs keda.prometheusUrl, where KEDA reads the demand." $key) -}}
    {{- end -}}
    {{- if eq (toString $pool.slots) "auto" -}}
      {{- fail (printf "%s.autoscaling needs a number in `slots`, by which KEDA divides the demand." $key) -}}
    {{- end -}}
    {{- if gt (int .minReplicas) (int .maxReplicas) -}}
      {{- fail (printf "%s.autoscaling.minReplicas is above its maxReplicas." $key) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- range $key, $pod := merge (pick .Values "allPods" "hooks") $programs -}}
  {{- if hasKey ($pod.podLabels | default dict) "app" -}}
    {{- fail (printf "%s.podLabels can't set `app`, by which the chart selects its pods." $key) -}}
  {{- end -}}
{{- end -}}

{{- /* A tool that packs the chart may leave files out. */ -}}
{{- $shipped := dict "rules" "alerts/rules/*.yml" "dashboards" "dashboards/*.json" "alertmanager.route" "alerts/alertmanager.yml" -}}
{{- $switches := merge (dict "alertmanager.route" .Values.monitoring.alertmanager.route) .Values.monitoring -}}
{{- range $switch, $pattern := $shipped -}}
  {{- if and (get $switches $switch).enabled (not ($.Files.Glob $pattern)) -}}
    {{- fail (printf "monitoring.%s.enabled needs the chart's files %s, which this copy of the chart lacks." $switch $pattern) -}}
  {{- end -}}
{{- end -}}

{{- /* The API server would refuse these too, but only after Helm has changed other resources. */ -}}
{{- range $key, $program := $programs -}}
  {{- $resources := $program.resources | default dict -}}
  {{- range $resource, $request := $resources.requests -}}
    {{- $limit := get ($resources.limits | default dict) $resource -}}
    {{- if and $limit (gt (include "holdfast.number" $request | float64) (include "holdfast.number" $limit | float64)) -}}
      {{- fail (printf "%s.resources requests %v of %s, which is above its limit of %v. Raise the limit too." $key $request $resource $limit) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
