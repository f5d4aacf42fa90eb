replicaCount: 1
crds:
  install: false
serviceAccount:
  create: false
  name: given
rbac:
  create: false
  aggregate: false
podDisruptionBudget:
  enabled: false
networkPolicy:
  enabled: false
metrics:
  service: false
resources: {}
