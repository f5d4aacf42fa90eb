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
---
# Evaluated once for each StandbyCluster in the namespace of a PVC that is to be deleted.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-protect-volumes
  {{- include "standby.policyMetadata" . | nindent 2 }}
spec:
  # With Fail, no retained PVC could be deleted while the CRD is missing.
  failurePolicy: Ignore
  paramKind:
    apiVersion: standby.dev/v1alpha1
    kind: StandbyCluster
  matchConstraints:
    objectSelector:
      matchExpressions:
        - {key: standby.dev/instance, operator: Exists}
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [persistentvolumeclaims]
        operations: [DELETE]
  variables:
    - name: isProtected
      expression: >-
        params.?spec.?deletionProtection.orValue(false) &&
        params.metadata.name == oldObject.metadata.labels[?'standby.dev/cluster'].orValue('')
    # While no primary is known, any volume may be the last one with every write.
    - name: isComplete
      expression: >-
        params.?status.?primary.orValue(oldObject.metadata.name) == oldObject.metadata.name ||
        oldObject.metadata.name in params.status.?synchronous.orValue([]) ||
        params.status.?nodes.orValue([]).exists(node, node.name == oldObject.metadata.name && node.promotable)
    # An operator decides by the recorded view, which the status may lag behind. Unlike kubectl, it names
    # the UID. Its account is not named here, because these policies also cover other installations.
    - name: isByOperator
      expression: >-
        request.?options.?preconditions.?uid.hasValue() &&
        authorizer.group('standby.dev').resource('standbyviews').namespace(request.namespace).check('update').allowed()
  validations:
    - expression: >-
        !variables.isProtected || !variables.isComplete || has(namespaceObject.metadata.deletionTimestamp) ||
        variables.isByOperator
      reason: Forbidden
      messageExpression: >-
        'PVC ' + oldObject.metadata.name + ' may be one of the last copies with every write of StandbyCluster ' +
        params.metadata.name + ', which has spec.deletionProtection. To allow its deletion, run: ' +
        'kubectl -n ' + params.metadata.namespace + ' patch sbc ' + params.metadata.name +
        ' {{ $unlock }}'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-protect-volumes
  {{- include "standby.policyMetadata" . | nindent 2 }}
spec:
  policyName: {{ $name }}-protect-volumes
  paramRef:
    selector: {}
    parameterNotFoundAction: Allow
  validationActions: [Deny]
---
# Evaluated once for each StandbyCluster in the namespace of a Secret that the operator has created and
# that is to be deleted. The feed CA is left out, because deleting it is the way to replace it.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-protect-cas
  {{- include "standby.policyMetadata" . | nindent 2 }}
spec:
  # With Fail, no retained CA could be deleted while the CRD is missing.
  failurePolicy: Ignore
  paramKind:
    apiVersion: standby.dev/v1alpha1
    kind: StandbyCluster
  matchConstraints:
    objectSelector:
      matchLabels:
        app.kubernetes.io/managed-by: standby-operator
      matchExpressions:
        - {key: standby.dev/cluster, operator: Exists}
        - {key: standby.dev/instance, operator: DoesNotExist}
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [secrets]
        operations: [DELETE]
  variables:
    - name: isProtected
      expression: >-
        params.?spec.?deletionProtection.orValue(false) && oldObject.metadata.name == params.metadata.name + '-ca' &&
        params.metadata.name == oldObject.metadata.labels[?'standby.dev/cluster'].orValue('')
    # A new cluster waits until the CA of an earlier one with its name has been garbage-collected.
    - name: isLeftOver
      expression: >-
        oldObject.metadata.?ownerReferences.orValue([]).exists(owner,
          owner.kind == 'StandbyCluster' && owner.uid != params.metadata.uid)
  validations:
    - expression: >-
        !variables.isProtected || variables.isLeftOver || has(namespaceObject.metadata.deletionTimestamp)
      reason: Forbidden
      messageExpression: >-
        'Secret ' + oldObject.metadata.name + ' is the CA of StandbyCluster ' + params.metadata.name +
        ', which has spec.deletionProtection. To allow its deletion, run: ' +
        'kubectl -n ' + params.metadata.namespace + ' patch sbc ' + params.metadata.name +
        ' {{ $unlock }}'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-protect-cas
  {{- include "standby.policyMetadata" . | nindent 2 }}
spec:
  policyName: {{ $name }}-protect-cas
  paramRef:
    selector: {}
    parameterNotFoundAction: Allow
  validationActions: [Deny]
---
# Refuses nothing. Its warning is the only way to show the user of `kubectl delete` what stays.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-retained-volumes
  {{- include "standby.policyMetadata" . | nindent 2 }}
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - apiGroups: [standby.dev]
        apiVersions: ["*"]
        resources: [standbyclusters]
        operations: [DELETE]
  validations:
    - expression: >-
        oldObject.spec.storage.deletionPolicy != 'Retain' || oldObject.spec.?deletionProtection.orValue(false) ||
        has(namespaceObject.metadata.deletionTimestamp)
      messageExpression: >-
        'the cluster is deleted, but its PVCs and CAs stay for a new cluster named ' + oldObject.metadata.name +
        (has(oldObject.spec.backup) ? '. Its backups stay too, until `kubectl standby backups --delete` removes them' : '') +
        '. To delete the PVCs and CAs, run: kubectl -n ' + oldObject.metadata.namespace +
        ' delete pvc,secret -l standby.dev/cluster=' + oldObject.metadata.name
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-retained-volumes
  {{- include "standby.policyMetadata" . | nindent 2 }}
spec:
  policyName: {{ $name }}-retained-volumes
  validationActions: [Warn]
{{- end }}
