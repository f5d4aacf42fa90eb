{{- include "standby-cluster.dropDisabled" . }}
{{- $name := include "standby-cluster.name" . }}
# Succeeds once a node is ready, which takes a live primary, and the clients' address accepts a
# connection. With clientsFrom, this pod is no client, and checks only the node.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "standby-cluster.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: test
      image: {{ .Values.test.image | quote }}
      command:
        - /bin/sh
        - -c
        - |
          for attempt in $(seq 60); do
            timeout 2 wget -q -O - http://{{ $name }}-nodes:2382/readyz &&
            {{- if not (dig "networkPolicy" "clientsFrom" list .Values.spec) }}
              timeout 2 nc {{ include "standby-cluster.service" . }} {{ include "standby-cluster.port" . }} -e /bin/sh -c true &&
            {{- end }}
              exit 0
            sleep 1
          done
          echo "the cluster does not serve; see kubectl describe standbycluster {{ $name }}"
          exit 1
      # Some policies refuse a container without probes or resources.
      livenessProbe: &probe
        exec: {command: [/bin/sh, -c, "true"]}
      readinessProbe: *probe
      resources:
        requests: {cpu: 10m, memory: 16Mi}
        limits: {memory: 32Mi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
