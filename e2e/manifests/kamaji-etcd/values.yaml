kamaji-etcd:
  deploy: true
