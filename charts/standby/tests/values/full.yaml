image:
  repository: registry.example.org/standby-operator
  tag: "0.11.0"
  pullPolicy: Always
nodeImage:
  repository: registry.example.org/standby-node
  tag: "0.11.0"
rollout:
  maxConcurrent: 0
  soak: 1h30m
nodeRequests:
  cpu: 0
  memory: 268435456
serviceDelaySeconds: 10
clusterDomain: k8s.example.org
imagePullSecrets: [registry]
replicaCount: 3
watchNamespaces: [shop, team-a]
logLevel: debug
logFormat: text
fullnameOverride: keeper
serviceAccount:
  name: keeper-account
  annotations:
    note: ours
podLabels:
  team: base
  sidecar.istio.io/inject: "true"
podAnnotations:
  note: ours
priorityClassName: system-cluster-critical
nodeSelector:
  kubernetes.io/os: linux
tolerations: []
affinity:
  nodeAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 1
        preference:
          matchExpressions:
            - key: node-role.kubernetes.io/control-plane
              operator: Exists
requireTwoHosts: true
networkPolicy:
  egress:
    enabled: true
flowSchema:
  enabled: true
extraEnv:
  - name: HTTPS_PROXY
    value: http://proxy.example.org:3128
metrics:
  etcdMixin: true
  serviceMonitor:
    enabled: true
    labels:
      release: prometheus
  podMonitor:
    enabled: true
    labels:
      release: prometheus
