{{- if include "standby.outlivesRoles" . }}
{{- $name := printf "%s-%s-confine-operator" (include "standby.fullname" .) .Release.Namespace }}
{{- $account := printf "system:serviceaccount:%s:%s" .Release.Namespace (include "standby.serviceAccount" .) }}
# Confines the ClusterRole's permission to patch to the watched namespaces. Like that role, it is removed
# with the release.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "standby.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [standby.dev]
        apiVersions: ["*"]
        resources: [standbyclusters, standbyviews]
        operations: [UPDATE]
  matchConditions:
    - name: by-the-operator
      expression: {{ printf "request.userInfo.username == %s" (toJson $account) | quote }}
    - name: in-another-namespace
      expression: {{ printf "!(request.namespace in %s)" (toJson .Values.watchNamespaces) | quote }}
  validations:
    # An apply without pruning leaves this policy behind when the operator is given all namespaces.
    - expression: >-
        authorizer.group('standby.dev').resource('standbyclusters').namespace(request.namespace).check('watch').allowed()
      reason: Forbidden
      message: the operator may change nothing outside its watchNamespaces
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
{{- end }}
