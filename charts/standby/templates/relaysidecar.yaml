{{- $version := include "standby.relaySidecarApiVersion" . }}
{{- $name := include "standby.relaySidecarName" . }}
{{- if and $name $version }}
{{- $settings := .Values.relaySidecar | default dict }}
{{- /* The values of a map in CEL must have one type, so all quantities become strings. */}}
{{- $resources := dict "requests" dict "limits" dict }}
{{- range $kind, $amounts := $settings.resources | default (dict "requests" (dict "cpu" "10m" "memory" "8Mi")) }}
{{- $strings := dict }}
{{- range $resource, $amount := $amounts }}
{{- $_ := set $strings $resource (toJson $amount | trimAll "\"") }}
{{- end }}
{{- $_ := set $resources $kind $strings }}
{{- end }}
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
      expression: {{ include "standby.relaySidecarIsValid" . }}
    # There, the sidecars of two pods would compete for the same ports.
    - name: no-host-network
      expression: "!object.spec.?hostNetwork.orValue(false)"
    - name: no-sidecar-yet
      expression: "!object.spec.?initContainers.orValue([]).exists(container, container.name == 'standby-relay')"
    {{- with .Values.nodeImage.architecture }}
    - name: same-architecture
      expression: >-
        object.spec.?nodeSelector[?'kubernetes.io/arch'].orValue({{ toJson . }}) == {{ toJson . }}
    {{- end }}
    {{- with .Values.watchNamespaces }}
    # Other namespaces may belong to another release, with another image.
    - name: watched-cluster
      expression: >-
        (object.metadata.labels['standby.dev/relay-for'].split('_')[0] + '.' + request.namespace).split('.')[1]
        in {{ toJson . }}
    {{- end }}
  variables:
    - name: stores
      expression: >-
        object.metadata.labels['standby.dev/relay-for'].split('_')
        .map(store, (store.contains('.') ? store : store + '.' + request.namespace).split('.'))
    - name: positions
      expression: "[0, 1, 2, 3].filter(position, position < size(variables.stores))"
    - name: isGuaranteed
      expression: >-
        object.spec.containers.all(container, ['cpu', 'memory'].all(resource,
          container.?resources.?limits[?resource].orValue('none') == container.?resources.?requests[?resource].orValue('')))
    # If all of the pod's containers have a limit, a quota may require one of the relay too. It is no
    # higher than the first container's, which a LimitRange therefore allows. An empty amount is not set.
    {{- range $resource, $limit := dict "cpu" "250m" "memory" "128Mi" }}
    - name: {{ $resource }}Annotation
      expression: "object.metadata.?annotations[?'standby.dev/relay-{{ $resource }}'].orValue('')"
    - name: {{ $resource }}Limit
      expression: >-
        variables.{{ $resource }}Annotation != '' ? variables.{{ $resource }}Annotation
        : has(object.spec.resources) ? ''
        {{- with get $resources.limits $resource }}
        : {{ toJson . }}
        {{- else }}
        : !object.spec.containers.all(container, container.?resources.?limits.?{{ $resource }}.hasValue()) ? ''
        : quantity(object.spec.containers[0].resources.limits.{{ $resource }}).isLessThan(quantity('{{ $limit }}'))
          ? object.spec.containers[0].resources.limits.{{ $resource }}
        : '{{ $limit }}'
        {{- end }}
    {{- $request := get $resources.requests $resource }}
    - name: {{ $resource }}Request
      expression: >-
        variables.{{ $resource }}Annotation != '' || has(object.spec.resources) || variables.isGuaranteed
        || variables.{{ $resource }}Limit != '' && quantity(variables.{{ $resource }}Limit).isLessThan(quantity({{ $request | default "0" | toJson }}))
        ? variables.{{ $resource }}Limit : {{ toJson $request }}
    {{- end }}
    # Istio redirects probes to its proxy, which may start only after all init containers. So a startup
    # probe would never succeed, and the liveness probe must wait for the proxy.
    - name: hasIstio
      expression: >-
        object.spec.containers.exists(container, container.name == 'istio-proxy')
        || ['istio-injection', 'istio.io/rev', 'sidecar.istio.io/inject'].exists(label,
          !(object.metadata.labels[?label].or(dyn(namespaceObject).metadata.?labels[?label]).orValue('false') in ['false', 'disabled']))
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
            '--max-connections=1000000'
          ]),
          'env': dyn([{
            'name': 'STANDBY_RELAY_MEMBER_LISTEN',
            'value': ['2385', '2386', '2387'].map(port, '127.0.0.' + string(position + 1) + ':' + port).join(',')
          }]),
          'livenessProbe': dyn({
            'httpGet': dyn({'path': dyn('/livez'), 'port': dyn(23820 + position)}),
            'initialDelaySeconds': dyn(variables.hasIstio ? 600 : 5),
            'periodSeconds': dyn(1),
            'timeoutSeconds': dyn(2),
            'failureThreshold': dyn(2),
            'terminationGracePeriodSeconds': dyn(1)
          }),
          'resources': dyn({
            {{- range $kind, $suffix := dict "limits" "Limit" "requests" "Request" }}
            '{{ $kind }}': {
              {{- range $resource, $amount := omit (get $resources $kind) "cpu" "memory" }}
              {{ toJson $resource }}: {{ toJson $amount }},
              {{- end }}
              ?'cpu': optional.ofNonZeroValue(string(variables.cpu{{ $suffix }})),
              ?'memory': optional.ofNonZeroValue(string(variables.memory{{ $suffix }}))
            },
            {{- end }}
          }),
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
    {{- with .Values.nodeImage.architecture }}
    # The scheduler ignores an image's architecture.
    - patchType: JSONPatch
      jsonPatch:
        expression: >-
          (has(object.spec.nodeSelector) ? [] : [JSONPatch{op: 'add', path: '/spec/nodeSelector', value: {}}])
          + [JSONPatch{op: 'add', path: '/spec/nodeSelector/kubernetes.io~1arch', value: {{ toJson . }}}]
    {{- end }}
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
# Raises a relay's resources to what the namespace's LimitRanges demand of every container.
apiVersion: admissionregistration.k8s.io/{{ $version }}
kind: MutatingAdmissionPolicy
metadata:
  name: {{ $name }}-limits
  labels:
    {{- include "standby.labels" . | nindent 4 }}
spec:
  failurePolicy: Ignore
  reinvocationPolicy: IfNeeded
  paramKind: {apiVersion: v1, kind: LimitRange}
  matchConstraints:
    {{- include "standby.relaySidecarPods" . | nindent 4 }}
  variables:
    - name: range
      expression: "params.spec.limits.filter(item, item.type == 'Container')[?0].orValue({})"
    - name: positions
      expression: >-
        [0, 1, 2, 3, 4, 5, 6, 7].filter(position,
          object.spec.?initContainers[?position].?name.orValue('').startsWith('standby-relay'))
  mutations:
    {{- range $resource := list "cpu" "memory" }}
    {{- range $kind := list "limits" "requests" }}
    - patchType: JSONPatch
      jsonPatch:
        expression: >-
          variables.positions.filter(position,
            object.spec.initContainers[position].?resources.?{{ $kind }}.?{{ $resource }}.optMap(amount,
              quantity(amount).isLessThan(quantity(variables.range.?min.?{{ $resource }}.orValue('0')))).orValue(false))
          .map(position, JSONPatch{
            op: 'add', path: '/spec/initContainers/' + string(position) + '/resources/{{ $kind }}/{{ $resource }}',
            value: variables.range.min.{{ $resource }}
          })
    {{- end }}
    - patchType: JSONPatch
      jsonPatch:
        expression: >-
          variables.positions.filter(position, variables.range.?maxLimitRequestRatio.?{{ $resource }}.hasValue()
            && object.spec.initContainers[position].?resources.?limits.?{{ $resource }}.hasValue())
          .map(position, JSONPatch{
            op: 'add', path: '/spec/initContainers/' + string(position) + '/resources/requests/{{ $resource }}',
            value: object.spec.initContainers[position].resources.limits.{{ $resource }}
          })
    {{- end }}
---
apiVersion: admissionregistration.k8s.io/{{ $version }}
kind: MutatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-limits
  labels:
    {{- include "standby.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}-limits
  paramRef: {selector: {}, parameterNotFoundAction: Allow}
{{- end }}
