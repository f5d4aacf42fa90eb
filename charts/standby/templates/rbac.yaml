{{- if .Values.rbac.create }}
{{- $name := include "standby.fullname" . }}
# Cluster-scoped permissions.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-{{ .Release.Namespace }}
  labels:
    {{- include "standby.labels" . | nindent 4 }}
rules:
# Read the zone and health of hosts.
- apiGroups: [""]
  resources: [nodes]
  verbs: [list, watch]
# Check whether a volume can move to another host, and whether one is available to replace it.
- apiGroups: [""]
  resources: [persistentvolumes]
  verbs: [get, list]
# Check whether volumes can be expanded and provisioned.
- apiGroups: [storage.k8s.io]
  resources: [storageclasses]
  verbs: [get, list]
{{- if not .Values.watchNamespaces }}
{{ include "standby.rules" . }}
{{- else }}
{{- if include "standby.outlivesRoles" . }}
# Deleting a namespace deletes the Role below, often before the finalizers of its clusters and views
# are removed. Without this rule the namespace would stay in Terminating. An admission policy refuses
# every patch outside the watched namespaces.
- apiGroups: [standby.dev]
  resources: [standbyclusters, standbyviews]
  verbs: [get, patch]
{{- end }}
# Check whether a namespace is being deleted, in which case its volumes cannot be retained.
- apiGroups: [""]
  resources: [namespaces]
  resourceNames: {{ toJson .Values.watchNamespaces }}
  verbs: [get]
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}-{{ .Release.Namespace }}
  labels:
    {{- include "standby.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}-{{ .Release.Namespace }}
subjects:
- kind: ServiceAccount
  name: {{ include "standby.serviceAccount" . }}
  namespace: {{ .Release.Namespace }}
---
# Permissions in the operator's own namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-leader
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "standby.labels" . | nindent 4 }}
rules:
# Leader election.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, create, update]
# OpenShift only: run as the image's user.
- apiGroups: [security.openshift.io]
  resources: [securitycontextconstraints]
  resourceNames: [nonroot-v2]
  verbs: [use]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-leader
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "standby.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-leader
subjects:
- kind: ServiceAccount
  name: {{ include "standby.serviceAccount" . }}
  namespace: {{ .Release.Namespace }}
{{- range .Values.watchNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ . }}
  labels:
    {{- include "standby.labels" $ | nindent 4 }}
rules:
{{ include "standby.rules" $ }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ . }}
  labels:
    {{- include "standby.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
- kind: ServiceAccount
  name: {{ include "standby.serviceAccount" $ }}
  namespace: {{ $.Release.Namespace }}
{{- end }}
{{- end }}
