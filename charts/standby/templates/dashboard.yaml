{{- if (.Values.metrics.dashboard).enabled }}
{{- $settings := .Values.metrics.dashboard }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "standby.fullname" . }}-dashboard
  namespace: {{ $settings.namespace | default .Release.Namespace }}
  labels:
    {{- include "standby.labels" . | nindent 4 }}
    {{- with $settings.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with $settings.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  standby.json: |
    {{- .Files.Get "files/dashboard.json" | trim | nindent 4 }}
{{- end }}
