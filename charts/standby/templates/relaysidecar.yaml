{{- $version := include "standby.relaySidecarApiVersion" . }}
{{- if $version }}
{{- $name := printf "%s-%s-relay-sidecar" (include "standby.fullname" .) .Release.Namespace }}
{{- $settings := .Values.relaySidecar | default dict }}
{{- /* The values of a map in CEL must have one type, so all quantities become strings. */}}
{{- $resources := dict }}
{{- range $kind, $amounts := $settings.resources | default (dict "requests" (dict "cpu" "10m" "memory" "8Mi")) }}
{{- $strings := dict }}
{{- range $resource, $amount := $amounts }}
{{- $_ := set $strings $resource (toJson $amount | trimAll "\"") }}
{{- end }}
{{- $_ := set $resources $kind $strings }}
{{- end }}
{{- $dnsLabel := "[a-z0-9]([-a-z0-9]*[a-z0-9])?" }}
{{- $isValid := printf "object.metadata.labels['standby.dev/relay-for'].matches('^%[1]s([.]%[1]s)?(_%[1]s([.]%[1]s)?){0,3}$')" $dnsLabel }}
# Gives a pod with the label standby.dev/relay-for a relay for each cluster that the label names, and
# points the names of that cluster's Service NAME-relay at it. `kubectl standby sidecar` prints the
# same change as a patch.
apiVersion: admissionregistration.k8s.io/{{ $version }}
kind: MutatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "standby.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  reinvocationPolicy: Never
  matchConstraints:
    {{- include "standby.relaySidecarPods" . | nindent 4 }}
  matchConditions:
    - name: valid-label
      expression: {{ $isValid | quote }}
    # There, the sidecars of two pods would compete for the same ports.
    - name: no-host-network
      expression: "!object.spec.?hostNetwork.orValue(false)"
    - name: no-sidecar-yet
      expression: "!object.spec.?initContainers.orValue([]).exists(container, container.name == 'standby-relay')"
  variables:
    - name: stores
      expression: >-
        object.metadata.labels['standby.dev/relay-for'].split('_')
        .map(store, (store.contains('.') ? store : store + '.' + request.namespace).split('.'))
    - name: positions
      expression: "[0, 1, 2, 3].filter(position, position < size(variables.stores))"
    # The policy cannot know a cluster's interface, so the relay opens the ports of both at first.
    - name: containers
      expression: >-
        variables.positions.map(position, {
          'name': dyn(position == 0 ? 'standby-relay' : 'standby-relay-' + string(position + 1)),
          'image': dyn({{ include "standby.nodeImage" . | toJson }}),
          'restartPolicy': dyn('Always'),
          'args': dyn([
            'relay',
            '--nodes=' + variables.stores[position][0] + '-nodes.' + variables.stores[position][1] + '.svc:2379',
            '--listen=127.0.0.' + string(position + 1) + ':2379',
            '--zeo-listen=127.0.0.' + string(position + 1) + ':8100',
            '--read-listen=127.0.0.' + string(position + 1) + ':8101',
            '--probe-listen=0.0.0.0:' + string(23820 + position),
            '--max-connections=20000'
          ]),
          'env': dyn([{
            'name': 'STANDBY_RELAY_MEMBER_LISTEN',
            'value': ['2385', '2386', '2387'].map(port, '127.0.0.' + string(position + 1) + ':' + port).join(',')
          }]),
          'startupProbe': dyn({
            'httpGet': dyn({'path': dyn('/livez'), 'port': dyn(23820 + position)}),
            'periodSeconds': dyn(1),
            'failureThreshold': dyn(60)
          }),
          'livenessProbe': dyn({
            'httpGet': dyn({'path': dyn('/livez'), 'port': dyn(23820 + position)}),
            'periodSeconds': dyn(1),
            'timeoutSeconds': dyn(2),
            'failureThreshold': dyn(2),
            'terminationGracePeriodSeconds': dyn(1)
          }),
          'resources': dyn({{ toJson $resources }}),
          'securityContext': dyn({
            'allowPrivilegeEscalation': dyn(false),
            'capabilities': dyn({'drop': ['ALL']}),
            'readOnlyRootFilesystem': dyn(true),
            'runAsNonRoot': dyn(true),
            'seccompProfile': dyn({'type': 'RuntimeDefault'})
          })
        })
    - name: aliases
      expression: >-
        variables.positions.map(position, {
          'ip': dyn('127.0.0.' + string(position + 1)),
          'hostnames': dyn(
            ['.svc.{{ .Values.clusterDomain | default "cluster.local" | trimSuffix "." }}', '.svc', '']
              .map(suffix, variables.stores[position][0] + '-relay.' + variables.stores[position][1] + suffix)
            + (variables.stores[position][1] == request.namespace ? [variables.stores[position][0] + '-relay'] : [])
          )
        })
  mutations:
    # The relays come first, so that the pod's other init containers can use them. The image names its
    # user, which only a pod that runs as root overrides.
    - patchType: JSONPatch
      jsonPatch:
        expression: >-
          (has(object.spec.initContainers) ? [] : [JSONPatch{op: 'add', path: '/spec/initContainers', value: []}])
          + (has(object.spec.hostAliases) ? [] : [JSONPatch{op: 'add', path: '/spec/hostAliases', value: []}])
          + variables.positions.map(position, JSONPatch{
            op: 'add', path: '/spec/initContainers/' + string(position), value: variables.containers[position]
          })
          + variables.positions.map(position, JSONPatch{
            op: 'add', path: '/spec/hostAliases/-', value: variables.aliases[position]
          })
          + variables.positions.filter(position, object.spec.?securityContext.?runAsUser.orValue(1) == 0)
            .map(position, JSONPatch{
              op: 'add', path: '/spec/initContainers/' + string(position) + '/securityContext/runAsUser', value: 65532
            })
---
apiVersion: admissionregistration.k8s.io/{{ $version }}
kind: MutatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "standby.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}
---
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
    - expression: {{ $isValid | quote }}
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
{{- end }}
