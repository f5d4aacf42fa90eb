# One cluster in three locations. Frankfurt takes the writes and fails over within itself. Virginia
# and Singapore each serve reads from two full copies, at db-us-ro and db-asia-ro.
apiVersion: standby.dev/v1alpha1
kind: StandbyCluster
metadata:
  name: db
spec:
  instances: 3
  # Refuses to delete the cluster or its namespace.
  deletionProtection: true
  resources:
    requests: {cpu: 500m}
    limits: {memory: 1Gi}
  relay: {}
  storage:
    size: 20Gi
  placement:
    nodeSelector:
      topology.kubernetes.io/region: frankfurt
  replicaGroups:
    - name: us
      instances: 2
      # The default. Candidate would let these nodes become standby or primary.
      promotion: Never
      # A group does not inherit spec.placement.
      placement:
        nodeSelector:
          topology.kubernetes.io/region: virginia
    - name: asia
      instances: 2
      placement:
        nodeSelector:
          topology.kubernetes.io/region: singapore
      # Storage and resources default to the cluster's.
      storage:
        size: 40Gi
      resources:
        requests: {cpu: 250m}
        limits:
          memory: 1Gi
