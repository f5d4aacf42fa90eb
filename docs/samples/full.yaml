# Every field, set to its default where it has one.
apiVersion: standby.dev/v1alpha1
kind: StandbyCluster
metadata:
  name: db
  namespace: default
spec:
  # The client protocol. Immutable.
  interface: Etcd
  # 1 to 9 nodes. A single node needs durability: Available.
  instances: 3
  # With 2, losing any two nodes at once loses no write. Four nodes also keep writing.
  synchronousStandbys: 1
  # true refuses to delete the cluster or its namespace. Default: false.
  # deletionProtection: true
  # true deletes the pods and keeps the volumes and the view.
  hibernated: false
  # Every cluster has this format level. A later version may offer a higher one.
  formatLevel: 5
  # Without a synchronous standby, writes wait (Strict) or the primary continues alone (Available).
  durability: Strict
  # Leased saves each linearizable read a round trip to the standby, but is unsafe on virtual machines that get paused.
  reads: Confirmed
  failover:
    # Manual reports the failure and waits for the annotation standby.dev/promote.
    mode: Automatic
    detection:
      heartbeatIntervalMs: 250
      # Threshold of the phi accrual failure detector.
      phi: 8
      # A shorter silence is never a failure; a longer one always is.
      silenceMinMs: 1000
      silenceMaxMs: 5000
      # The disk counts as hung when waiting writes make no progress for this long.
      stuckWritesMs: 3000
    # Preferred placement of the primary: pods, then zones, best first.
    preference:
      nodes:
        - db-1
      zones:
        - zone-a
    # Beyond this rate, failovers on suspicion back off exponentially.
    limit:
      count: 5
      withinMs: 600000
    # A pod whose host is down for this long is recreated elsewhere, with its volume if that is movable.
    replaceAfterMs: 60000
    # Moves the role of a standby or primary that is much slower than another node.
    replaceSlowNodes: true
  # When rolling updates and automatic switchovers may run. Default: at any time.
  maintenance:
    # Lower waves take a new node image first. Default: 0.
    wave: 1
    windows:
      - schedule: "0 3 * * 6"
        timeZone: Europe/Berlin
        durationMinutes: 120
  storage:
    # Can be increased. Volumes never shrink.
    size: 10Gi
    # Volumes grow up to this size as they fill. Default: they do not.
    maxSize: 100Gi
    # Default: the default StorageClass. Naming another replaces the volumes one at a time.
    storageClassName: fast
    # With Delete, the volumes and the CAs are deleted with the cluster.
    deletionPolicy: Retain
    # Allows hibernating although an autoscaler could remove the hosts of local volumes. Default: false.
    # hibernateOnLocalDisks: true
  # Every node verifies its data in the background.
  scrub:
    enabled: true
    interval: 168h
    bytesPerSecond: 8Mi
  # Default: 100m of CPU, and 1Gi of memory as request and limit. docs/storage.md says how to size the memory.
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
    limits:
      memory: 1Gi
  tls:
    # ServerOnly requires no client certificate. Disabled uses no TLS.
    client: Mutual
    # Further names for the nodes' certificates, such as a load balancer's.
    extraNames: [db.example.org, 192.0.2.7]
    # Your own certificate for the client ports, and a further CA for client certificates.
    # serverSecret: {name: db-server}
    # clientCASecret: {name: tenant-ca, key: ca.crt}
  placement:
    nodeSelector:
      kubernetes.io/os: linux
    tolerations:
      - key: storage
        operator: Exists
        effect: NoSchedule
    spread:
      # Exclusive leaves a pod pending rather than share a host.
      hosts: Required
      zones: Preferred
    affinity:
      nodeAffinity:
        preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 1
            preference:
              matchExpressions:
                - {key: example.org/disk, operator: In, values: [nvme]}
    topologySpreadConstraints:
      - {topologyKey: example.org/rack, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway}
    priorityClassName: system-cluster-critical
  services:
    # Whether the read-only Service includes the synchronous standby.
    readOnlyFromSynchronous: false
    # readOnly, read and highAvailability take the same fields. Default: type ClusterIP.
    readWrite:
      type: LoadBalancer
      labels:
        team: shop
      annotations:
        example.org/internal: "true"
      loadBalancerSourceRanges: [10.1.0.0/16]
      # loadBalancerClass: example.org/lb
      # nodePort: 32379
  # The Service NAME-relay. Default: none.
  # relay:
  #   mode: Host        # or Sidecar
  #   fallback: Direct  # or PreferSameNode, or Disabled
  #   resources:        # Reserved on every host. Default: requests of 100m and 8Mi.
  #     requests: {cpu: 250m, memory: 8Mi}
  #   podTemplate:
  #     spec:
  #       nodeSelector: {pool: web}
  networkPolicy:
    enabled: true
    # Allow the nodes' own egress and deny the rest. Default: egress is not restricted.
    # egress: true
    # Default: clients may connect from anywhere.
    clientsFrom:
      - namespaceLabels:
          kubernetes.io/metadata.name: shop
        podLabels:
          app: cart
  # Default: the operator's node image.
  image: registry.example.org/standby-node:0.11.0
  imagePullPolicy: IfNotPresent
  imagePullSecrets: [registry-credentials]
  inheritedMetadata:
    labels:
      app.kubernetes.io/part-of: shop
    annotations:
      example.org/owner: payments
  podMetadata:
    labels:
      team: shop
    annotations:
      example.org/note: ours
  # Merged into each pod; see docs/pods.md.
  podTemplate:
    spec:
      containers:
        - name: node
          env:
            - {name: STANDBY_LOG_LEVEL, value: info}
  etcd:
    # Default: half of the volume's size beyond 528 MiB, at most 2 GiB.
    quota: 2Gi
    # Default: compact only near the quota. With 0s, only clients compact.
    autoCompactionRetention: 1h
    # Instead of the field above, keep a number of revisions.
    # autoCompactionRevisions: 10000
    maxRequestSize: 1.5Mi
    maxTxnOps: 128
    # Users and roles; see docs/authentication.md. Default: every client has full access.
    # users:
    #   - {name: shop, readWrite: [/shop/], read: [/config/]}
    #   - {name: kube, kubeApiserverPrefix: /registry}
    # auth:
    #   rootPasswordSecret: {name: db-root, key: password}
    # What each user without the root role may store; see docs/shared-store.md. It needs users or auth. Default: no limit.
    # tenantQuota: 400Mi
  # For replica clusters in other Kubernetes clusters; see docs/sites.md. Default: no feed.
  # feed:
  #   serviceType: NodePort
  #   nodePort: 30383
  #   serviceAnnotations: {example.org/internal: "true"}
  #   from: [10.1.0.0/16]
  #   sites:
  #     - {name: west, mayTakeOver: true}
  # Creates a replica cluster; `kubectl standby site-manifest` prints it. Default: a home site.
  # replicaOf:
  #   site: east
  #   clusterId: 7c9e6679-7425-40de-944b-e07fc1f90ae7
  #   endpoints: ["feed.west.example.org:2383"]
  #   secretName: db-upstream
  # Continuous backup; see docs/backup.md and backup.yaml. Default: none.
  # backup:
  #   store: {url: "s3://backups/standby", credentialsSecret: {name: s3}}
  #   onCreate: RestoreIfPresent
  # The data to start with; `kubectl standby restore` prints it. Immutable. Default: none.
  # bootstrap:
  #   restore:
  #     store: {url: "s3://backups/standby", credentialsSecret: {name: s3}}
