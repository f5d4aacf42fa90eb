{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "standby.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "standby.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "standby.selector" . | nindent 6 }}
  # Egress is unrestricted: the chart does not know the addresses of the API server or storage nodes.
  policyTypes: [Ingress]
  ingress:
    # Probes and metrics.
    - from:
        - namespaceSelector: {}
      ports:
        - port: 8080
          protocol: TCP
{{- end }}
