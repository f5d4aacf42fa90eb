apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "standby.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "standby.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicaCount }}
  revisionHistoryLimit: 3
  strategy:
    type: RollingUpdate
    # Replace replicas gradually, so that one is ready to take over from the leader.
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      {{- include "standby.selector" . | nindent 6 }}
  template:
    metadata:
      {{- /* A service mesh would intercept the operator's mutual TLS with the nodes. */}}
      {{- $meshLabels := dict "istio.io/dataplane-mode" "none" "sidecar.istio.io/inject" "false" }}
      {{- $meshAnnotations := dict "linkerd.io/inject" "disabled" }}
      labels:
        {{- mergeOverwrite $meshLabels (.Values.podLabels | default dict) | toYaml | nindent 8 }}
        {{- include "standby.labels" . | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: operator
        {{- mergeOverwrite $meshAnnotations (.Values.podAnnotations | default dict) | toYaml | nindent 8 }}
    spec:
      serviceAccountName: {{ include "standby.serviceAccount" . }}
      automountServiceAccountToken: true
      enableServiceLinks: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . }}
        {{- end }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      # The operator holds no data and releases its Lease immediately.
      terminationGracePeriodSeconds: 10
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: operator
          image: {{ include "standby.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env:
            - name: STANDBY_NODE_IMAGE
              value: {{ include "standby.nodeImage" . | quote }}
            {{- with .Values.nodeImage.architecture }}
            - name: STANDBY_NODE_ARCHITECTURE
              value: {{ . }}
            {{- end }}
            {{- $rollout := .Values.rollout | default dict }}
            - name: STANDBY_ROLLOUT_MAX_CONCURRENT
              value: {{ dig "maxConcurrent" 5 $rollout | quote }}
            - name: STANDBY_ROLLOUT_SOAK
              value: {{ dig "soak" "5m" $rollout | quote }}
            {{- if .Values.rebalancePrimaries }}
            - name: STANDBY_REBALANCE_PRIMARIES
              value: "true"
            {{- end }}
            {{- $requests := .Values.nodeRequests | default dict }}
            - name: STANDBY_NODE_CPU_REQUEST
              value: {{ dig "cpu" "100m" $requests | toJson | trimAll "\"" | quote }}
            - name: STANDBY_NODE_MEMORY_REQUEST
              value: {{ dig "memory" "128Mi" $requests | toJson | trimAll "\"" | quote }}
            {{- with .Values.serviceDelaySeconds }}
            - name: STANDBY_SERVICE_DELAY_SECONDS
              value: {{ . | quote }}
            {{- end }}
            - name: STANDBY_CLUSTER_DOMAIN
              value: {{ .Values.clusterDomain | default "cluster.local" | quote }}
            - name: STANDBY_WATCH_NAMESPACES
              value: {{ join "," .Values.watchNamespaces | quote }}
            - name: STANDBY_LOG
              value: {{ .Values.logLevel | quote }}
            - name: STANDBY_LOG_FORMAT
              value: {{ .Values.logFormat | quote }}
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: STANDBY_HOST_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: STANDBY_MEMORY_DIR
              value: /var/lib/standby-operator
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: http
              containerPort: 8080
              protocol: TCP
          # The probes do not contact the API server, so an API outage does not restart the operator.
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 5
            timeoutSeconds: 2
            failureThreshold: 4
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
          {{- with .Values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - name: memory
              mountPath: /var/lib/standby-operator
      volumes:
        # Holds the highest view seen for each cluster, about 500 bytes each. It survives container
        # restarts and is unaffected by a restore of the API server's store.
        - name: memory
          emptyDir:
            medium: Memory
            sizeLimit: 16Mi
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      # Spread the replicas over the hosts that exist, because one of them might also run a primary.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          {{- if .Values.requireTwoHosts }}
          minDomains: 2
          {{- end }}
          nodeTaintsPolicy: Honor
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels:
              {{- include "standby.selector" . | nindent 14 }}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels:
              {{- include "standby.selector" . | nindent 14 }}
