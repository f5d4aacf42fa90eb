# The name of the StandbyCluster. Defaults to the release's name, or in another chart to RELEASE-db.
name: ""

# Labels and annotations of the StandbyCluster itself. spec.inheritedMetadata has those of its objects.
labels: {}
annotations: {}

# Further settings and objects for one kind of application:
#   kamaji     Authentication, certificates from cert-manager, and a DataStore.
#   plaintext  No TLS, for clients that have none. Only the cluster's namespace may connect, unless
#              spec.networkPolicy.clientsFrom lists the sources.
preset: ""

# When a ZEO cluster without spec.zeo.pack.schedule is packed, as a cron expression in UTC, or "" for never.
# Such a pack removes the history that is older than spec.zeo.pack.keepDays (7). It removes unreachable
# objects only if spec.zeo.pack.garbageCollection is set to true.
packSchedule: "0 3 * * 6"

# The spec of the StandbyCluster. Any of its fields may be set here. false turns off relay, resources,
# placement or a map in those, and null removes any of these defaults.
# Unless they are set, volumes may grow to five times their size, etcd's quota is 40 % of a volume of 6Gi
# or more, and its history is kept for an hour (with the preset kamaji, for five minutes).
spec:
  interface: Etcd
  instances: 3
  # Clients connect to NAME-relay. Every host runs a relay, which reserves a pod, 100m of CPU and 8Mi of
  # memory there.
  relay: {}
  # Refuses to delete the cluster or its namespace. `helm uninstall` then leaves all objects in place.
  deletionProtection: true
  storage:
    size: 20Gi
    deletionPolicy: Retain
  # No CPU limit, because a throttled node delays every write. If you change only one of a request and its
  # limit, the other follows where it must.
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 1Gi}
  placement:
    # A pod stays pending rather than share a host.
    spread: {hosts: Exclusive, zones: Preferred}

kamaji:
  # An existing Secret with the tls.crt and tls.key of a CA, for DataStores that must share one. By
  # default, cert-manager creates NAME-kamaji-ca. Kamaji reads its key, so it must not be NAME-ca.
  caSecret: ""
  # The name of the DataStore, which is not namespaced. Defaults to the cluster's name.
  dataStoreName: ""
  # Kamaji before 26.6.1-edge cannot use a DataStore whose Secrets do not exist yet. For it, install with
  # false, and upgrade with true once cert-manager has issued them.
  createDataStore: true
  # Replaces the default memory of spec.resources. A node takes 8,192 connections for each Gi, and a
  # tenant with two API servers opens at least 122.
  memory: 2Gi

test:
  # The image of `helm test`. It needs sh, wget and nc.
  image: busybox:1.37
