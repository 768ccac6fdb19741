{{- /*
The slots that a pool's tasks could use: (list $ NAME POOL).

The label `pool` of the metric lists what the tasks require, such as `gpu=a100,pool=large`. A pool counts the tasks that
require only labels that it has, and the pool `default` also counts those that require none.
*/ -}}
{{- define "holdfast.demand" -}}
{{- $name := index . 1 -}}
{{- $pool := index . 2 -}}
{{- $own := print "pool=" $name -}}
{{- $labels := list $own -}}
{{- range $key, $value := $pool.labels -}}
  {{- $labels = append $labels (print $key "=" $value | regexQuoteMeta) -}}
{{- end -}}
{{- $label := printf "(%s)" (join "|" $labels) -}}

{{- $pattern := printf "%s(,%s)*" $label $label -}}
{{- if $pool.exclusive -}}
  {{- $pattern = printf "(%s,)*%s(,%s)*" $label $own $label -}}
{{- else if eq $name "default" -}}
  {{- $pattern = print "any|" $pattern -}}
{{- end -}}

{{- $series := printf "holdfast_pool_demand_slots{cluster=%q, pool=~%q}" (include "holdfast.clusterName" (first .)) $pattern -}}
{{- /* Two nodes export a series in the minute after an election. */ -}}
sum(max by (pool) (max_over_time({{ $series }}[1m]))) or vector(0)
{{- end -}}

{{- range $name, $pool := include "holdfast.pools" . | fromJson }}
{{- with $pool.autoscaling }}
{{- $cooldownSeconds := dig "cooldownSeconds" 300 . | int }}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  {{- include "holdfast.metadata" (list $ $pool.app) | nindent 2 }}
spec:
  scaleTargetRef:
    name: {{ $pool.app }}
  minReplicaCount: {{ int .minReplicas }}
  maxReplicaCount: {{ int .maxReplicas }}
  pollingInterval: 10
  # KEDA takes the last step to zero, and the HorizontalPodAutoscaler takes the others.
  cooldownPeriod: {{ $cooldownSeconds }}
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        scaleDown:
          stabilizationWindowSeconds: {{ $cooldownSeconds }}
  triggers:
    - type: prometheus
      metadata:
        serverAddress: {{ quote $.Values.keda.prometheusUrl }}
        query: {{ .query | default (include "holdfast.demand" (list $ $name $pool)) | quote }}
        # The number of pods is the query's result divided by this, rounded up.
        threshold: {{ quote $pool.slots }}
      {{- with $.Values.keda.authentication.name }}
        authModes: {{ quote $.Values.keda.authentication.modes }}
      authenticationRef:
        name: {{ quote . }}
      {{- end }}
{{- end }}
{{- end }}
