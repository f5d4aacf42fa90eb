# Keeps accepting writes when only the primary is left. Safe is then False, and losing the primary's
# volume loses the writes that it acknowledged alone.
apiVersion: standby.dev/v1alpha1
kind: StandbyCluster
metadata:
  name: db
spec:
  instances: 2
  durability: Available
  # Two nodes, so the read-only Service would otherwise lead to the primary.
  services:
    readOnlyFromSynchronous: true
  resources:
    requests: {cpu: 500m}
    limits: {memory: 1Gi}
  relay: {}
  storage:
    size: 20Gi
