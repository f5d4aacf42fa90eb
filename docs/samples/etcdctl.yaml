# A client of the cluster `db`, in etcd's own image: `kubectl exec etcdctl -- etcdctl get KEY`.
apiVersion: v1
kind: Pod
metadata:
  name: etcdctl
spec:
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: etcdctl
      image: registry.k8s.io/etcd:3.6.4-0
      # The image has no `sleep`. This command only waits for input, also while the cluster is down.
      command: [etcdctl, watch, --interactive]
      stdin: true
      env:
        - {name: ETCDCTL_ENDPOINTS, value: "https://db-relay:2379"}
        - {name: ETCDCTL_CACERT, value: /tls/ca.crt}
        - {name: ETCDCTL_CERT, value: /tls/tls.crt}
        - {name: ETCDCTL_KEY, value: /tls/tls.key}
      volumeMounts:
        - {name: tls, mountPath: /tls, readOnly: true}
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
  volumes:
    - name: tls
      secret: {secretName: db-client-tls}
