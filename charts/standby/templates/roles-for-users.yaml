{{- if .Values.rbac.aggregate }}
# Lets users who can view a namespace see its clusters.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "standby.fullname" . }}-{{ .Release.Namespace }}-view
  labels:
    {{- include "standby.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
# Views are read-only. Editing one is a recovery operation that no built-in role grants.
- apiGroups: [standby.dev]
  resources: [standbyclusters, standbyclusters/status, standbyclusters/scale, standbyviews]
  verbs: [get, list, watch]
---
# Lets users who can edit a namespace create, scale and delete clusters in it.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "standby.fullname" . }}-{{ .Release.Namespace }}-edit
  labels:
    {{- include "standby.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [standby.dev]
  resources: [standbyclusters, standbyclusters/scale]
  verbs: [create, update, patch, delete, deletecollection]
{{- end }}
