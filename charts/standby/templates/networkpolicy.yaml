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
  {{- if (.Values.networkPolicy.egress).enabled }}
  policyTypes: [Ingress, Egress]
  egress:
    # The API server, whose addresses the chart does not know.
    - ports:
        {{- range .Values.networkPolicy.egress.apiServerPorts | default (list 443 6443) }}
        - port: {{ int . }}
          protocol: TCP
        {{- end }}
    # DNS, because KUBERNETES_SERVICE_HOST may be a name. OpenShift's DNS pods listen on 5353.
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
        - {port: 5353, protocol: UDP}
        - {port: 5353, protocol: TCP}
    # The control port of the storage nodes and archivers.
    - to:
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              app.kubernetes.io/name: standby
            matchExpressions:
              - key: app.kubernetes.io/component
                operator: In
                values: [node, replica, backup]
      ports:
        - port: 2381
          protocol: TCP
  {{- else }}
  policyTypes: [Ingress]
  {{- end }}
  ingress:
    # Probes and metrics.
    - from:
        - namespaceSelector: {}
      ports:
        - port: 8080
          protocol: TCP
{{- end }}
