# A ZEO server for ZODB, Zope or Plone. `kubectl standby status site` prints the client configuration.
apiVersion: standby.dev/v1alpha1
kind: StandbyCluster
metadata:
  name: site
spec:
  interface: Zeo
  # Refuses to delete the cluster or its namespace.
  deletionProtection: true
  # Clients connect to site-relay:8100, which moves them off a host that has gone silent.
  relay: {}
  storage:
    size: 20Gi
    # The volumes grow before they fill, if the StorageClass has allowVolumeExpansion.
    maxSize: 200Gi
  resources:
    requests: {cpu: 250m}
    limits:
      # Nodes size their caches from this limit.
      memory: 1Gi
  # Optional. All values but the schedule are the defaults.
  zeo:
    # Msgpack needs the msgpack package in every client.
    encoding: Pickle
    storageName: "1"
    transactionTimeout: 300s
    # Fast resyncs only current revisions, and leaves holes in that node's history.
    recovery: Full
    pack:
      # Saturdays at 03:00 UTC. Default: only clients start a pack.
      schedule: "0 3 * * 6"
      keepDays: 7
      # Turn this off if other databases hold references into this one.
      garbageCollection: true
