apiVersion: v2
name: standby
description: An operator for etcd v3 and ZEO storage with a primary, a synchronous standby and read replicas.
type: application
version: 0.11.0
appVersion: 0.11.0
kubeVersion: ">=1.30.0-0"
keywords: [etcd, zeo, zodb, replication, failover, storage, operator]
# `cargo xtask dist` adds the images and the links, which depend on where a release is published.
annotations:
  artifacthub.io/category: database
  artifacthub.io/license: Apache-2.0
  artifacthub.io/operator: "true"
  artifacthub.io/operatorCapabilities: Deep Insights
  artifacthub.io/changes: |
    - kind: changed
      description: A cluster that is created again starts with its newest data, or asks
  artifacthub.io/crds: |
    - kind: StandbyCluster
      version: v1alpha1
      name: standbyclusters.standby.dev
      displayName: Standby cluster
      description: Replicated etcd or ZEO storage with a primary, a synchronous standby and read replicas.
    - kind: StandbyView
      version: v1alpha1
      name: standbyviews.standby.dev
      displayName: Standby view
      description: The record of a cluster's primary and standby. Only the operator writes it.
  artifacthub.io/crdsExamples: |
    - apiVersion: standby.dev/v1alpha1
      kind: StandbyCluster
      metadata:
        name: db
      spec:
        storage:
          size: 20Gi
        relay: {}
