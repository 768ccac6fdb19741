{{- /*
An image that can't start would stop the monitor and the daemon with the first node, and leave nobody to report it. So
`helm upgrade` tries a new image first. Under `helm template`, `lookup` finds nothing, and there is no check.
*/ -}}
{{- $running := list -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace "coordinator" -}}
  {{- range .spec.template.spec.containers -}}
    {{- $running = append $running .image -}}
  {{- end -}}
{{- end -}}
{{- if and $running (not (has (include "holdfast.image" .) $running)) -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "holdfast.metadata" (list . "holdfast-image-check") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # These two remove the Job if Helm is interrupted.
  activeDeadlineSeconds: 1800
  ttlSecondsAfterFinished: 60
  template:
    metadata:
      {{- include "holdfast.hookMetadata" (list . "image-check" (dict)) | nindent 6 }}
    spec:
      {{- include "holdfast.podSpec" (list . .Values.controller) | nindent 6 }}
      automountServiceAccountToken: false
      restartPolicy: Never
      containers:
        - name: check
          {{- include "holdfast.container" (list . .Values.controller) | nindent 10 }}
          args: [holdfast, --version]
{{- end }}
