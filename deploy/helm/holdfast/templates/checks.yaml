{{- /* Refuses the wrong values that values.schema.json can't describe. This file renders nothing. */ -}}

{{- /* A quantity such as 500m or 2Gi as a plain number. */ -}}
{{- define "holdfast.number" -}}
{{- $units := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) -}}
{{ mulf (toString . | trimSuffix $unit) (get $units $unit) }}
{{- end -}}

{{- $pools := include "holdfast.pools" . | fromJson -}}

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
