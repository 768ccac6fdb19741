{{- $names := list -}}
{{- range $name, $pool := include "holdfast.pools" . | fromJson -}}
  {{- if or $pool.replicas $pool.autoscaling -}}
    {{- $names = append $names $name -}}
  {{- end -}}
{{- end -}}
{{- if $names -}}
# `helm test` sends a file to each pool that can have workers, and runs a task there that reads it.
apiVersion: v1
kind: Pod
metadata:
  {{- include "holdfast.metadata" (list . "holdfast-test") | nindent 2 }}
  {{- /* The pod stays until the next test, so that `helm test --logs` can read it. */}}
  {{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation" }}
  {{- include "holdfast.hookMetadata" (list . "helm-test" $hook) | nindent 2 }}
spec:
  {{- include "holdfast.podSpec" (list . .Values.controller) | nindent 2 }}
  automountServiceAccountToken: false
  restartPolicy: Never
  containers:
    - name: test
      {{- include "holdfast.container" (list . .Values.controller) | nindent 6 }}
      command:
        - sh
        - -c
        - |
          echo "sent by helm test" >sent.txt
          status=0
          for pool in {{ join " " $names }}; do
              echo "Pool $pool:"
              # The limit leaves KEDA time to start a pool's first worker.
              if ! echo "grep 'sent by helm test' sent.txt" |
                  timeout 240 holdfast submit --wait --send --label "pool=$pool" --name "helm test of the pool $pool"; then
                  echo "The task did not pass on the pool $pool. See: kubectl -n {{ .Release.Namespace }} get pods"
                  status=1
              fi
          done
          exit "$status"
      workingDir: /workspace/helm-test
      env:
        - name: XDG_CACHE_HOME
          value: /tmp
        {{- range $name, $value := include "holdfast.clientVariables" . | fromYaml }}
        - name: {{ $name }}
          value: {{ $value }}
        {{- end }}
      volumeMounts:
        - name: project
          mountPath: /workspace/helm-test
        - name: tmp
          mountPath: /tmp
        {{- if .Values.security.enabled }}
        {{- include "holdfast.secretMount" . | nindent 8 }}
        {{- end }}
  volumes:
    - name: project
      emptyDir: {}
    - name: tmp
      emptyDir: {}
    {{- if .Values.security.enabled }}
    {{- include "holdfast.secretVolume" "holdfast-ci" | nindent 4 }}
    {{- end }}
{{- end }}
