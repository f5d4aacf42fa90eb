{{- $name := include "standby.relaySidecarName" . }}
{{- if $name }}
# A mistyped label would otherwise leave a pod without its relay, and nothing would show it.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "standby.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    {{- include "standby.relaySidecarPods" . | nindent 4 }}
  validations:
    - expression: {{ include "standby.relaySidecarIsValid" . }}
      messageExpression: >-
        'the label standby.dev/relay-for must be CLUSTER or CLUSTER.NAMESPACE, or up to four of those ' +
        'joined by _, was "' + object.metadata.labels['standby.dev/relay-for'] + '"'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "standby.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
---
# Warns of a labeled pod that got no relay. A controller does not pass that warning on, so if this
# release injects no relays, workloads get it too.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-missing
  labels:
    {{- include "standby.labels" . | nindent 4 }}
spec:
  failurePolicy: Ignore
  matchConstraints:
    {{- if include "standby.relaySidecarApiVersion" . }}
    {{- include "standby.relaySidecarPods" . | nindent 4 }}
    {{- else }}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}
      - {apiGroups: [apps], apiVersions: [v1], resources: [daemonsets, deployments, statefulsets], operations: [CREATE, UPDATE]}
      - {apiGroups: [batch], apiVersions: [v1], resources: [jobs], operations: [CREATE]}
    {{- end }}
  variables:
    - name: pod
      expression: "dyn(object).spec.?template.orValue(dyn(object))"
  validations:
    - expression: >-
        !('standby.dev/relay-for' in variables.pod.?metadata.?labels.orValue({})) ||
        variables.pod.spec.?initContainers.orValue([]).exists(container, container.name == 'standby-relay')
      message: >-
        the label standby.dev/relay-for adds no relay here. It needs Standby's MutatingAdmissionPolicy, a cluster in a
        watched namespace, and a pod of the node image's architecture without hostNetwork.
        `kubectl standby sidecar` prints a patch that adds one.
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-missing
  labels:
    {{- include "standby.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}-missing
  validationActions: [Warn]
{{- end }}
