# A cluster that backs up to S3. Create its Secrets first:
#   kubectl create secret generic s3 --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
#   kubectl create secret generic backup-keys --from-literal=k1=$(openssl rand -hex 32)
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
  backup:
    store:
      url: s3://backups/standby
      endpoint: https://s3.example.org   # omit for AWS, and set the region
      region: us-east-1
      credentialsSecret: {name: s3}
      encryptionSecret: {name: backup-keys}
    # These are the defaults.
    archiveInterval: 10s
    retention: 168h
    base: {schedule: "0 2 * * *", timeZone: UTC}
    verify: {schedule: "0 4 * * 0", timeZone: UTC}
