# The operator image.
image:
  # The repository to which you pushed the image built from operator/Dockerfile.
  repository: standby-operator
  # Defaults to the chart's appVersion.
  tag: ""
  # Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent

# The storage node image, for StandbyClusters that do not set spec.image.
nodeImage:
  # The repository to which you pushed the image built from node/Dockerfile.
  repository: standby-node
  # Defaults to the chart's appVersion.
  tag: ""
  # amd64 or arm64, if the image is built for only one and the hosts differ. New pods with this image
  # then select such hosts. Set nodeSelector for the operator's own pods.
  architecture: ""

# How clusters take a new nodeImage. One goes first, and the others follow in the order of
# spec.maintenance.wave.
rollout:
  # How many clusters may update at once after the first; 0 for any number.
  maxConcurrent: 5
  # How long the first cluster, and each wave, must stay Ready before the next ones start.
  soak: 5m

# Even out the primaries over zones and hosts after an outage, with one switchover at a time.
rebalancePrimaries: false

# Requests of storage nodes whose StandbyCluster has no spec.resources; 0 for none. A change restarts
# no pod, and applies when a pod is next created.
nodeRequests:
  cpu: 100m
  memory: 128Mi

# How many seconds more than usual a change to a Service takes to reach every host: 10 on GKE without
# Dataplane V2. Nodes and relays that leave a Service keep serving that much longer. A change replaces
# the relays, and applies to a node when its pod is next created.
serviceDelaySeconds: 0

# The DNS domain of the Kubernetes cluster, for the names in the nodes' certificates.
clusterDomain: cluster.local

# Names of Secrets with credentials for pulling the operator's image.
imagePullSecrets: []

# The number of operator replicas. One is the leader, and another takes over within seconds if it
# fails. With a single replica there is no failover while its host is down.
replicaCount: 2

# The namespaces to watch for StandbyClusters. Empty means all namespaces.
# With a list, the operator gets Roles in those namespaces only. Cluster-wide it can still read Nodes,
# PersistentVolumes and StorageClasses, and get StandbyClusters and StandbyViews by name. Without
# admissionPolicies, delete a namespace's clusters first: its deletion also deletes the Role in it, and
# the operator could then no longer remove their finalizers.
watchNamespaces: []

# The log level (error, warn, info, debug or trace), or a filter such as "info,standby_operator=debug".
logLevel: info
# json or text.
logFormat: json

# Overrides the base name of all objects in this release.
fullnameOverride: ""

crds:
  # Install the CRDs. Disable this if they were applied with kubectl, because Helm does not adopt
  # objects that it did not create.
  install: true
  # Keep the CRDs, and so all StandbyClusters, when the release is uninstalled. If false, delete all
  # StandbyClusters first: without the operator, their finalizers are never removed.
  keep: true

# Install the ValidatingAdmissionPolicies that enforce spec.deletionProtection: true, false, or auto for
# "unless crds.install and rbac.create are both false". crds.keep keeps them on uninstall too.
# With watchNamespaces, another one confines the operator's permission to remove finalizers.
admissionPolicies: auto

# Give pods with the label standby.dev/relay-for a relay as a sidecar. This needs admissionPolicies, and
# a Kubernetes with MutatingAdmissionPolicies, which are on by default from 1.36.
relaySidecar:
  enabled: true
  # The sidecar's resources. If empty, it requests 10m of CPU and 8Mi of memory. They are adapted to a pod
  # with limits, and to LimitRanges.
  resources: {}

serviceAccount:
  # Create a ServiceAccount for the operator.
  create: true
  # The ServiceAccount's name. Defaults to a name derived from the release.
  name: ""
  # Annotations for the ServiceAccount.
  annotations: {}

rbac:
  # Create the operator's roles and bindings.
  create: true
  # Aggregate StandbyCluster permissions into the built-in view, edit and admin roles.
  aggregate: true

# CPU and memory of each operator replica. The requests suit up to 50 clusters, and the memory limit
# up to 500. docs/production.md has the values for more.
resources:
  requests:
    cpu: 50m
    memory: 64Mi
  limits:
    memory: 256Mi

# Additional labels for the operator's pods. They override the labels that opt out of Istio.
podLabels: {}
# Annotations for the operator's pods. They override the annotation that opts out of Linkerd.
podAnnotations: {}
# Name of the PriorityClass of the operator's pods.
priorityClassName: ""
# Node selector for the operator's pods.
nodeSelector: {}
# Tolerations for the operator's pods. These two evict a replica from a failed host after 30 seconds
# instead of the Kubernetes default of 300.
tolerations:
  - key: node.kubernetes.io/not-ready
    operator: Exists
    effect: NoExecute
    tolerationSeconds: 30
  - key: node.kubernetes.io/unreachable
    operator: Exists
    effect: NoExecute
    tolerationSeconds: 30
# Affinity for the operator's pods. They are always spread over hosts and zones as well.
affinity: {}
# Leave the second replica pending instead of sharing a host, which makes an autoscaler add one. If
# false, the replicas share a host while only one is schedulable.
requireTwoHosts: false
# Additional environment variables for the operator, in the format of a container's env.
extraEnv: []

# Keep one operator replica running during drains. Applies only with two or more replicas.
podDisruptionBudget:
  enabled: true

# Restrict ingress to the operator's HTTP port.
networkPolicy:
  enabled: true
  egress:
    # Allow egress to the API server, DNS and the storage nodes, and nothing else. For namespaces
    # that deny egress by default.
    enabled: false
    # The ports of the kubernetes Service and of its endpoints.
    apiServerPorts: [443, 6443]

# Create FlowSchemas that give the operator's leader election and failovers priority on a busy API
# server.
flowSchema:
  enabled: false

metrics:
  # Create a Service for the operator's metrics.
  service: true
  serviceMonitor:
    # Create a ServiceMonitor for the operator. Requires the Prometheus Operator.
    enabled: false
    # The scrape interval.
    interval: 15s
    # Additional labels, for the Prometheus selector to match.
    labels: {}
  podMonitor:
    # Create PodMonitors for the storage nodes and the relays. Requires the Prometheus Operator.
    enabled: false
    # The scrape interval.
    interval: 15s
    # Additional labels, for the Prometheus selector to match.
    labels: {}
  # Set the nodes' job label to etcd-NAMESPACE-NAME, so that the dashboards of etcd's mixin find
  # them. Its alerts then apply too, and those that count a quorum do not fit.
  etcdMixin: false
  prometheusRule:
    # Create a PrometheusRule with the alerts of files/alerts.yaml. Requires the Prometheus Operator,
    # and a ServiceMonitor and PodMonitor like the ones above.
    enabled: false
    # Additional labels, for the Prometheus selector to match.
    labels: {}
    # Labels to set on every alert, for routing.
    alertLabels: {}
    # Names of alerts to leave out.
    disabled: []
    # Where your team can read docs/runbook.md. Each alert links to its section.
    runbookUrl: docs/runbook.md
  dashboard:
    # Create a ConfigMap with the Grafana dashboard of files/dashboard.json.
    enabled: false
    # The ConfigMap's namespace. Defaults to the release's.
    namespace: ""
    # The labels by which Grafana's sidecar finds the ConfigMap.
    labels:
      grafana_dashboard: "1"
    # Annotations for the ConfigMap, such as the sidecar's folder.
    annotations: {}
