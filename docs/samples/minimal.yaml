# Three copies: a primary, a synchronous standby and a read replica.
apiVersion: standby.dev/v1alpha1
kind: StandbyCluster
metadata:
  name: db
spec:
  storage:
    size: 20Gi
  relay: {}
