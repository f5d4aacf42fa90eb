apiVersion: v2
name: standby
description: An operator for etcd v3 compatible storage with a primary, a synchronous standby and read replicas.
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.30.0-0"
keywords: [etcd, replication, failover, storage, operator]
