# Three copies: a primary, a synchronous standby and a read replica.
apiVersion: standby.dev/v1alpha1
kind: StandbyCluster
metadata:
  name: db
spec:
  interface: Etcd
  instances: 3
  relay: {fallback: Direct}
  storage:
    size: 1Gi
