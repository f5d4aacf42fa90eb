# The image of the operator.
image:
  # Registry and name: where you pushed what operator/Dockerfile makes.
  repository: standby-operator
  # Empty: the chart's appVersion.
  tag: ""
  # Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent

# The image of storage nodes whose StandbyCluster names none.
nodeImage:
  # Registry and name: where you pushed what node/Dockerfile makes.
  repository: standby-node
  # Empty: the chart's appVersion.
  tag: ""

# Names of Secrets with credentials for pulling the operator's image.
imagePullSecrets: []

# How many operators run. One leads, the others take over within seconds; with one alone there is no
# failover while its host is down.
replicaCount: 2

# The namespaces whose StandbyClusters are looked after. Empty: all of them. With a list, the operator
# gets rights in these namespaces only, but for letting go of StandbyClusters: it may read and patch them, and
# their views, by name everywhere, since a namespace that is deleted takes the rights in it along. It also reads
# hosts, PersistentVolumes and StorageClasses everywhere.
watchNamespaces: []

# What is logged: error, warn, info, debug or trace; or a filter such as "info,standby_operator=debug".
logLevel: info
# json or text.
logFormat: json

# Replaces the name that every object of this release is named after.
fullnameOverride: ""

crds:
  # Whether this release brings the custom resource definitions. Turn it off if they were applied with
  # kubectl: Helm does not take over what it did not make.
  install: true
  # Whether they, and with them every StandbyCluster, stay when the release is uninstalled. With false, delete every
  # StandbyCluster first: nobody is left to end them.
  keep: true

serviceAccount:
  # Whether to make one.
  create: true
  # Its name. Empty: made from the release.
  name: ""
  # Annotations for it.
  annotations: {}

rbac:
  # Whether to make roles and bindings for the operator.
  create: true
  # Whether the roles view, edit and admin of Kubernetes include StandbyClusters.
  aggregate: true

# CPU and memory of each operator. The limit is for up to 500 clusters: 216 MiB were measured at the peak with
# 1,000 (docs/performance.md). For 1,000 take 512Mi: an operator above its limit is killed.
resources:
  requests:
    cpu: 50m
    memory: 64Mi
  limits:
    memory: 256Mi

# More labels for the operator's pods.
podLabels: {}
# Annotations for the operator's pods.
podAnnotations: {}
# Name of the PriorityClass of the operator's pods.
priorityClassName: ""
# Run only on Kubernetes nodes with these labels.
nodeSelector: {}
# Taints the operator's pods tolerate. The two here move an operator off a host that is gone after 30
# seconds instead of Kubernetes' 300.
tolerations:
  - key: node.kubernetes.io/not-ready
    operator: Exists
    effect: NoExecute
    tolerationSeconds: 30
  - key: node.kubernetes.io/unreachable
    operator: Exists
    effect: NoExecute
    tolerationSeconds: 30
# Affinity of the operator's pods, beside the spread over hosts and zones that is always there.
affinity: {}
# More environment variables of the operator, as in a container.
extraEnv: []

# Whether a drain leaves one operator running. Only with two or more.
podDisruptionBudget:
  enabled: true

# Whether only the operator's HTTP port can be reached.
networkPolicy:
  enabled: true

metrics:
  # Whether to make a Service for the operator's metrics.
  service: true
  serviceMonitor:
    # Whether to make a ServiceMonitor for the operators (needs the Prometheus operator).
    enabled: false
    # Between two scrapes.
    interval: 15s
    # More labels, by which a Prometheus selects it.
    labels: {}
  podMonitor:
    # Whether to make a PodMonitor for the storage nodes (needs the Prometheus operator).
    enabled: false
    # Between two scrapes.
    interval: 15s
    # More labels, by which a Prometheus selects it.
    labels: {}
