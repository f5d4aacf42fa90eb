# A cluster that backs up to a PVC, and restores from it when it is created again. Create the PVC first, with
# accessModes: [ReadWriteMany] and a storage class that has reclaimPolicy: Retain.
apiVersion: standby.dev/v1alpha1
kind: StandbyCluster
metadata:
  name: db
spec:
  deletionProtection: true
  resources:
    requests: {cpu: 500m}
    limits: {memory: 1Gi}
  relay: {}
  storage:
    size: 20Gi
  backup:
    store:
      url: file:///standby
      volume: {claimName: backups}
