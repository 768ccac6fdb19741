{{- $monitor := .Values.monitor -}}
{{- $labels := dict "app" "monitor" -}}
{{- $scheme := include "holdfast.scheme" . -}}
{{- $config := include "holdfast.monitorConfig" . -}}
{{- $hasConfig := fromJson $config | empty | not -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "holdfast.metadata" (list . "monitor" $labels) | nindent 2 }}
spec:
  # The pages and metrics of a stalled monitor say that it has stalled.
  publishNotReadyAddresses: true
  selector:
    app: monitor
  ports:
    - port: 8090
      name: http
      {{- if .Values.security.enabled }}
      appProtocol: https
      {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "holdfast.metadata" (list . "monitor") | nindent 2 }}
spec:
  serviceName: monitor
  replicas: 1
  selector:
    matchLabels:
      app: monitor
  template:
    metadata:
      {{- $annotations := ternary (dict "holdfast/config" (sha256sum $config)) (dict) $hasConfig }}
      {{- include "holdfast.podMetadata" (list . $labels $annotations $monitor) | nindent 6 }}
    spec:
      {{- include "holdfast.podSpec" (list . $monitor) | nindent 6 }}
      automountServiceAccountToken: false
      containers:
        - name: monitor
          {{- include "holdfast.container" (list . $monitor) | nindent 10 }}
          args:
            - monitor
            # By name: the address of a pod that was replaced would be asked for a while.
            - --nodes={{ include "holdfast.coordinators" . }}
            - --listen={{ include "holdfast.anyAddress" . }}:8090
            - --output-dir=/data
            - --recovery={{ $scheme }}://recovery:8070
            - --client-url={{ $scheme }}://holdfast:{{ int .Values.service.port }}
            {{- if $hasConfig }}
            - --config={{ include "holdfast.configFolder" . }}/monitor.json
            {{- end }}
          env:
            {{- include "holdfast.env" (list (include "holdfast.monitorVariables" .) $monitor.env) | nindent 12 }}
          ports:
            - containerPort: 8090
              name: http
          livenessProbe:
            {{- include "holdfast.httpGet" (list . "/api/health" "http") | nindent 12 }}
            initialDelaySeconds: 60
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            {{- include "holdfast.httpGet" (list . "/api/health" "http") | nindent 12 }}
            timeoutSeconds: 5
          volumeMounts:
            - name: data
              mountPath: /data
            - name: tmp
              mountPath: /tmp
            {{- if $hasConfig }}
            - name: config
              mountPath: {{ include "holdfast.configFolder" . }}
            {{- end }}
            {{- if .Values.security.enabled }}
            {{- include "holdfast.secretMount" . | nindent 12 }}
            {{- end }}
            {{- with $monitor.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- if $hasConfig }}
        - name: config
          configMap:
            name: monitor
        {{- end }}
        {{- if .Values.security.enabled }}
        {{- include "holdfast.secretVolume" "holdfast-monitor" | nindent 8 }}
        {{- end }}
        {{- with $monitor.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "holdfast.claim" $monitor.storage | nindent 8 }}
