# A ZEO cluster for production; docs/production.md explains each choice. Create its Secrets first, and keep
# a copy of the key outside Kubernetes:
#   kubectl create secret generic s3 --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
#   kubectl create secret generic backup-keys --from-literal=k1=$(openssl rand -hex 32)
# Alerts come from the operator's chart: enable metrics.serviceMonitor, metrics.podMonitor and metrics.prometheusRule.
apiVersion: standby.dev/v1alpha1
kind: StandbyCluster
metadata:
  name: site
spec:
  interface: Zeo
  # Clients connect to site-relay:8100, with the Secret site-client-tls.
  relay: {}
  instances: 3
  # Refuses to delete the cluster or its namespace.
  deletionProtection: true
  storage:
    size: 20Gi
    # Needs a StorageClass with allowVolumeExpansion.
    maxSize: 100Gi
  # No CPU limit, because a throttled node delays every write.
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 1Gi}
  placement:
    # A pod stays pending rather than share a host.
    spread: {hosts: Exclusive, zones: Preferred}
  zeo:
    pack:
      schedule: "0 3 * * 6"
      # How far back a rewind can go without a restore.
      keepDays: 7
      # Turn this off if other databases refer to objects in this one, or if records are encrypted.
      garbageCollection: true
  backup:
    store:
      url: s3://backups/standby
      endpoint: https://s3.example.org   # omit for AWS, and set the region
      region: us-east-1
      credentialsSecret: {name: s3}
      encryptionSecret: {name: backup-keys}
