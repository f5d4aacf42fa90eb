{{- if .Values.metrics.podMonitor.enabled }}
# Scrapes the relays that run on every host.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "standby.fullname" . }}-relays
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "standby.labels" . | nindent 4 }}
    {{- with .Values.metrics.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  namespaceSelector:
    {{- if .Values.watchNamespaces }}
    matchNames:
      {{- toYaml .Values.watchNamespaces | nindent 6 }}
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: standby
      app.kubernetes.io/component: relay
  podMetricsEndpoints:
    - port: probe
      path: /metrics
      interval: {{ .Values.metrics.podMonitor.interval }}
      relabelings:
        - action: replace
          sourceLabels: [__meta_kubernetes_namespace]
          targetLabel: cluster_namespace
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_label_standby_dev_relay]
          targetLabel: cluster_name
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_node_name]
          targetLabel: host
{{- end }}
