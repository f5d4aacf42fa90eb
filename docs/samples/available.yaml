# Goes on accepting writes when only the primary is left. While it is alone its status says Safe:
# False, and losing it then loses what it alone has.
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
  storage:
    size: 1Gi
