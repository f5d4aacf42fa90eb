apiVersion: v2
name: kamaji-etcd
description: Stands in for the etcd that Kamaji's chart deploys, with one member and the same object names.
version: 0.0.0
