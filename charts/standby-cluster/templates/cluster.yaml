{{- include "standby-cluster.dropDisabled" . -}}
apiVersion: standby.dev/v1alpha1
kind: StandbyCluster
metadata:
  name: {{ include "standby-cluster.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  {{- include "standby-cluster.clusterMetadata" . | nindent 2 }}
spec:
  {{- include "standby-cluster.spec" . | nindent 2 }}
