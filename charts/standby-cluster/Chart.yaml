apiVersion: v2
name: standby-cluster
description: A replicated etcd v3 or ZEO cluster with production defaults, run by the Standby operator.
type: application
version: 0.11.0
appVersion: 0.11.0
kubeVersion: ">=1.30.0-0"
keywords: [etcd, zeo, zodb, kamaji, replication, failover, storage]
annotations:
  artifacthub.io/category: database
  artifacthub.io/license: Apache-2.0
