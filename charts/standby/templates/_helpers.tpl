{{/* The base name of all objects in this release. */}}
{{- define "standby.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride -}}
{{- else if contains "standby" .Release.Name -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-standby" .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{/* Labels that select the operator's pods. Do not change name or component: the storage
     nodes' NetworkPolicy uses them to allow access to the control port. */}}
{{- define "standby.selector" -}}
app.kubernetes.io/name: standby
app.kubernetes.io/component: operator
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{/* Labels for all objects. */}}
{{- define "standby.labels" -}}
{{ include "standby.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* Not empty if the chart installs the admission policies. An installer that creates neither CRDs
     nor roles may lack the permission. */}}
{{- define "standby.admissionPolicies" -}}
{{- $wanted := toString .Values.admissionPolicies -}}
{{- if or (eq $wanted "true") (and (ne $wanted "false") (or .Values.crds.install .Values.rbac.create)) -}}
true
{{- end -}}
{{- end -}}

{{/* Not empty if an operator with watchNamespaces may patch clusters and views without a Role. RBAC
     can grant that only for all namespaces, so it needs the policy that confines it. */}}
{{- define "standby.outlivesRoles" -}}
{{- if and .Values.rbac.create .Values.watchNamespaces (include "standby.admissionPolicies" .) -}}
true
{{- end -}}
{{- end -}}

{{/* The API version of the policy that injects relays. Empty if Kubernetes has none. Offline, Helm
     knows only the version of Kubernetes, and no kinds. If it is given none, it assumes a recent one
     that ends in .0, so such a version proves nothing. */}}
{{- define "standby.relaySidecarApiVersion" -}}
{{- $kinds := .Capabilities.APIVersions -}}
{{- $version := .Capabilities.KubeVersion.Version -}}
{{- $isRecent := and (semverCompare ">=1.36.0-0" $version) (not (regexMatch "^v[0-9]+[.][0-9]+[.]0$" $version)) -}}
{{- if or ($kinds.Has "admissionregistration.k8s.io/v1/MutatingAdmissionPolicy") $isRecent -}}
v1
{{- else if $kinds.Has "admissionregistration.k8s.io/v1beta1/MutatingAdmissionPolicy" -}}
v1beta1
{{- end -}}
{{- end -}}

{{/* The name of the policies for sidecars. Empty if the chart installs none. */}}
{{- define "standby.relaySidecarName" -}}
{{- $isEnabled := ne (toString (.Values.relaySidecar | default dict).enabled) "false" -}}
{{- if and $isEnabled (include "standby.admissionPolicies" .) -}}
{{ include "standby.fullname" . }}-{{ .Release.Namespace }}-relay-sidecar
{{- end -}}
{{- end -}}

{{/* A CEL expression: whether the label of a pod that asks for a relay is valid. */}}
{{- define "standby.relaySidecarIsValid" -}}
{{- $dnsLabel := "[a-z0-9]([-a-z0-9]*[a-z0-9])?" -}}
{{- printf "object.metadata.labels['standby.dev/relay-for'].matches('^%[1]s([.]%[1]s)?(_%[1]s([.]%[1]s)?){0,3}$')" $dnsLabel | quote -}}
{{- end -}}

{{/* Matches the creation of the pods that ask for a relay. */}}
{{- define "standby.relaySidecarPods" -}}
objectSelector:
  matchExpressions:
    - {key: standby.dev/relay-for, operator: Exists}
resourceRules:
  - apiGroups: [""]
    apiVersions: [v1]
    resources: [pods]
    operations: [CREATE]
{{- end -}}

{{- define "standby.policyMetadata" -}}
labels:
  {{- include "standby.labels" . | nindent 2 }}
{{- if .Values.crds.keep }}
annotations:
  helm.sh/resource-policy: keep
{{- end }}
{{- end -}}

{{- define "standby.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{- .Values.serviceAccount.name | default (include "standby.fullname" .) -}}
{{- else -}}
{{- .Values.serviceAccount.name | default "default" -}}
{{- end -}}
{{- end -}}

{{- define "standby.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}

{{- define "standby.nodeImage" -}}
{{ .Values.nodeImage.repository }}:{{ .Values.nodeImage.tag | default .Chart.AppVersion }}
{{- end -}}

{{/* The operator's permissions in watched namespaces. Server-side apply needs patch, plus create
     for new objects. An API server that enforces owner reference permissions, as OpenShift's does,
     also requires delete to adopt an object, for example after a restore. */}}
{{- define "standby.rules" -}}
# Read clusters, keep a finalizer on them until their volumes are released, and delete expired scratch copies.
- apiGroups: [standby.dev]
  resources: [standbyclusters]
  verbs: [get, list, watch, patch, delete]
# Write the status.
- apiGroups: [standby.dev]
  resources: [standbyclusters/status]
  verbs: [patch]
# Set owner references on API servers that enforce owner reference permissions.
- apiGroups: [standby.dev]
  resources: [standbyclusters/finalizers]
  verbs: [update]
# Read the recorded view, replace it by compare-and-swap, and remove its finalizer.
- apiGroups: [standby.dev]
  resources: [standbyviews]
  verbs: [get, list, watch, create, update, patch, delete]
# Create, label and replace storage pods, and watch them for failures.
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, create, patch, delete]
# Create PVCs, apply the deletion policy, and replace PVCs whose host is gone.
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, watch, create, patch, delete]
# Create the Services, and recreate them immediately if they are deleted. All but NAME-rw, NAME-ro and
# NAME-r are read first, so that a foreign Service with that name is left alone.
- apiGroups: [""]
  resources: [services]
  verbs: [get, list, watch, create, patch, delete]
# Publish the endpoints, including a new primary's, and revert changes made by others.
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch, create, patch, delete]
# Publish the nodes' names to kube-dns, which does not read EndpointSlices.
- apiGroups: [""]
  resources: [endpoints]
  verbs: [get, create, patch, delete]
# OpenShift only: publish pod addresses.
- apiGroups: [""]
  resources: [endpoints/restricted]
  verbs: [create]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices/restricted]
  verbs: [create]
# OpenShift only: run as the images' user. A pod template can then choose any user but root.
- apiGroups: [security.openshift.io]
  resources: [securitycontextconstraints]
  resourceNames: [nonroot-v2]
  verbs: [use]
# Read and write the CA and certificates by name. RBAC cannot select Secrets by label. With list and watch,
# the operator notices at once that one of its own Secrets was deleted or changed; it watches only the
# metadata of those with its label.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, list, watch, create, patch, delete]
# Limit evictions of storage pods. A single-node cluster has no budget.
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, create, patch, delete]
# Restrict access to storage pods, unless the cluster disables its NetworkPolicy, and notice at once that
# a policy was deleted or changed.
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, list, watch, create, patch, delete]
# Create the accounts with which backup pods use a cloud's workload identity.
- apiGroups: [""]
  resources: [serviceaccounts]
  verbs: [get, create, patch, delete]
# Run the relay on each host for clusters with spec.relay, and report its state.
- apiGroups: [apps]
  resources: [daemonsets]
  verbs: [get, list, watch, create, patch, delete]
# Publish the nodes' addresses to those relays, which can then start while DNS is down.
- apiGroups: [""]
  resources: [configmaps]
  verbs: [get, create, patch, delete]
# Emit Events.
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
{{- end -}}
