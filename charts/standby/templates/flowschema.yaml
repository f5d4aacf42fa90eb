{{- if (.Values.flowSchema).enabled }}
# Without these, the operator's requests share the priority level workload-low with all other service accounts.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: {{ include "standby.fullname" . }}-{{ .Release.Namespace }}-election
  labels:
    {{- include "standby.labels" . | nindent 4 }}
spec:
  # Ahead of the built-in FlowSchema service-accounts, which has 9000.
  matchingPrecedence: 1000
  priorityLevelConfiguration:
    name: leader-election
  distinguisherMethod:
    type: ByUser
  rules:
    - subjects:
        - kind: ServiceAccount
          serviceAccount:
            name: {{ include "standby.serviceAccount" . }}
            namespace: {{ .Release.Namespace }}
      resourceRules:
        - apiGroups: [coordination.k8s.io]
          resources: [leases]
          verbs: [get, create, update]
          namespaces: [{{ .Release.Namespace | quote }}]
---
# The calls that a failover waits for: recording the view and publishing the endpoint.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: {{ include "standby.fullname" . }}-{{ .Release.Namespace }}-failover
  labels:
    {{- include "standby.labels" . | nindent 4 }}
spec:
  matchingPrecedence: 1000
  priorityLevelConfiguration:
    name: workload-high
  distinguisherMethod:
    type: ByUser
  rules:
    - subjects:
        - kind: ServiceAccount
          serviceAccount:
            name: {{ include "standby.serviceAccount" . }}
            namespace: {{ .Release.Namespace }}
      resourceRules:
        - apiGroups: [standby.dev]
          resources: [standbyviews]
          verbs: [get, create, update]
          namespaces: ["*"]
        - apiGroups: [discovery.k8s.io]
          resources: [endpointslices]
          verbs: [create, patch]
          namespaces: ["*"]
{{- end }}
