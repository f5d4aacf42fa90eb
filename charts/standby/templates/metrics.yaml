{{- if .Values.metrics.service }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "standby.fullname" . }}-metrics
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "standby.labels" . | nindent 4 }}
spec:
  type: ClusterIP
  selector:
    {{- include "standby.selector" . | nindent 4 }}
  ports:
    - name: http
      port: 8080
      targetPort: http
      protocol: TCP
{{- end }}
{{- if .Values.metrics.serviceMonitor.enabled }}
{{- if not .Values.metrics.service }}
{{- fail "metrics.serviceMonitor.enabled is true and metrics.service is false: a ServiceMonitor selects a Service. Set metrics.service=true, or metrics.serviceMonitor.enabled=false" }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "standby.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "standby.labels" . | nindent 4 }}
    {{- with .Values.metrics.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "standby.selector" . | nindent 6 }}
  endpoints:
    - port: http
      path: /metrics
      interval: {{ .Values.metrics.serviceMonitor.interval }}
{{- end }}
{{- if .Values.metrics.podMonitor.enabled }}
---
# Scrapes the storage nodes of all clusters.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "standby.fullname" . }}-nodes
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
    matchExpressions:
      - key: app.kubernetes.io/component
        operator: In
        values: [node, replica]
  podTargetLabels: [standby.dev/cluster, standby.dev/instance]
  podMetricsEndpoints:
    - port: probe
      path: /metrics
      interval: {{ .Values.metrics.podMonitor.interval }}
      # The same labels as on the operator's metrics. The alerts and the dashboard select by them.
      relabelings:
        - action: replace
          sourceLabels: [__meta_kubernetes_namespace]
          targetLabel: cluster_namespace
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_label_standby_dev_cluster]
          targetLabel: cluster_name
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: cluster_node
        {{- if .Values.metrics.etcdMixin }}
        - action: replace
          sourceLabels: [cluster_namespace, cluster_name]
          separator: "-"
          replacement: etcd-$1
          targetLabel: job
        {{- end }}
{{- end }}
