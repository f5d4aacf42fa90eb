{{- if include "standby.admissionPolicies" . }}
{{- $name := printf "%s-%s" (include "standby.fullname" .) .Release.Namespace }}
{{- $unlock := `--type merge -p \'{"spec":{"deletionProtection":false}}\'` }}
# The API server enforces spec.deletionProtection, so it holds without an operator. A finalizer
# could only delay a deletion. Like the clusters, these objects outlive the release.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-protect-clusters
  {{- include "standby.policyMetadata" . | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [standby.dev]
        apiVersions: ["*"]
        resources: [standbyclusters]
        operations: [DELETE]
  validations:
    # A terminating namespace loses its volumes either way, and a refusal would only keep it stuck.
    - expression: >-
        !oldObject.?spec.?deletionProtection.orValue(false) || has(namespaceObject.metadata.deletionTimestamp)
      reason: Forbidden
      messageExpression: >-
        'StandbyCluster ' + oldObject.metadata.name + ' has spec.deletionProtection. To allow its deletion, run: ' +
        'kubectl -n ' + oldObject.metadata.namespace + ' patch sbc ' + oldObject.metadata.name +
        ' {{ $unlock }}'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-protect-clusters
  {{- include "standby.policyMetadata" . | nindent 2 }}
spec:
  policyName: {{ $name }}-protect-clusters
  validationActions: [Deny]
---
# Evaluated once for each StandbyCluster in the namespace that is to be deleted.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-protect-namespaces
  {{- include "standby.policyMetadata" . | nindent 2 }}
spec:
  # With Fail, no namespace could be deleted while the CRD is missing.
  failurePolicy: Ignore
  paramKind:
    apiVersion: standby.dev/v1alpha1
    kind: StandbyCluster
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [namespaces]
        operations: [DELETE]
  validations:
    - expression: >-
        !params.?spec.?deletionProtection.orValue(false)
      reason: Forbidden
      messageExpression: >-
        'the namespace holds StandbyCluster ' + params.metadata.name + ', which has spec.deletionProtection. ' +
        'To allow the deletion of the namespace with all its volumes, run: ' +
        'kubectl -n ' + params.metadata.namespace + ' patch sbc ' + params.metadata.name +
        ' {{ $unlock }}'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-protect-namespaces
  {{- include "standby.policyMetadata" . | nindent 2 }}
spec:
  policyName: {{ $name }}-protect-namespaces
  paramRef:
    selector: {}
    parameterNotFoundAction: Allow
  validationActions: [Deny]
{{- end }}
