# The main database.
apiVersion: standby.dev/v1alpha1
kind: StandbyCluster
metadata:
  name: site
spec:
  interface: Zeo
  deletionProtection: true
  relay: {}
  storage:
    size: 20Gi
    # The volumes grow before they fill, if the StorageClass has allowVolumeExpansion.
    maxSize: 200Gi
  resources:
    requests: {cpu: 250m}
    limits:
      memory: 2Gi
  zeo:
    pack:
      schedule: "0 3 * * 6"
      keepDays: 7
      # A pack cannot see references from the other database. With only one, remove this line.
      garbageCollection: false
  backup:
    store:
      url: s3://backups/plone
      endpoint: https://s3.example.org   # omit for AWS, and set the region
      region: us-east-1
      credentialsSecret: {name: s3}
      encryptionSecret: {name: backup-keys}
---
# A mounted storage needs its own cluster. If you have none, remove all that is named "archive" in this directory.
apiVersion: standby.dev/v1alpha1
kind: StandbyCluster
metadata:
  name: archive
spec:
  interface: Zeo
  deletionProtection: true
  relay: {}
  storage:
    size: 20Gi
    # The volumes grow before they fill, if the StorageClass has allowVolumeExpansion.
    maxSize: 200Gi
  resources:
    requests: {cpu: 250m}
    limits:
      memory: 1Gi
  zeo:
    # Clients lock storages in the order of these names, so equal ones can deadlock.
    storageName: archive
    pack:
      schedule: "0 3 * * 6"
      keepDays: 7
      # A pack cannot see references from the other database. With only one, remove this line.
      garbageCollection: false
  backup:
    store:
      url: s3://backups/plone
      endpoint: https://s3.example.org   # omit for AWS, and set the region
      region: us-east-1
      credentialsSecret: {name: s3}
      encryptionSecret: {name: backup-keys}
