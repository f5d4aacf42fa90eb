{{- if index .Values "kamaji-etcd" "deploy" }}
{{- $namespace := .Release.Namespace }}
{{- /* The release owns these Secrets, although cert-manager fills them. */}}
{{- range list "ca" "client-certs" }}
apiVersion: v1
kind: Secret
metadata: {name: kamaji-etcd-{{ . }}}
---
{{- end }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: kamaji-etcd-self-signed}
spec: {selfSigned: {}}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: kamaji-etcd-ca}
spec: {ca: {secretName: kamaji-etcd-ca}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: kamaji-etcd-ca}
spec:
  isCA: true
  commonName: kamaji-etcd-ca
  secretName: kamaji-etcd-ca
  issuerRef: {name: kamaji-etcd-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: kamaji-etcd-client-certs}
spec:
  commonName: root
  usages: [digital signature, key encipherment, client auth]
  secretName: kamaji-etcd-client-certs
  issuerRef: {name: kamaji-etcd-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: kamaji-etcd-server}
spec:
  dnsNames: [kamaji-etcd.{{ $namespace }}.svc]
  secretName: kamaji-etcd-server
  issuerRef: {name: kamaji-etcd-ca}
---
apiVersion: v1
kind: Service
metadata: {name: kamaji-etcd}
spec:
  selector: {app: kamaji-etcd}
  ports: [{port: 2379}]
---
apiVersion: v1
kind: Pod
metadata:
  name: kamaji-etcd
  labels: {app: kamaji-etcd}
spec:
  nodeName: {{ .Values.host }}
  terminationGracePeriodSeconds: 1
  containers:
    - name: etcd
      image: etcd:{{ .Values.tag }}
      args:
        - --data-dir=/data/etcd
        - --listen-client-urls=https://0.0.0.0:2379
        - --advertise-client-urls=https://kamaji-etcd.{{ $namespace }}.svc:2379
        - --client-cert-auth
        - --trusted-ca-file=/tls/ca.crt
        - --cert-file=/tls/tls.crt
        - --key-file=/tls/tls.key
        - --log-level=warn
      readinessProbe: {tcpSocket: {port: 2379}, periodSeconds: 1}
      volumeMounts: [{name: data, mountPath: /data}, {name: tls, mountPath: /tls}]
  volumes: [{name: data, emptyDir: {}}, {name: tls, secret: {secretName: kamaji-etcd-server}}]
---
apiVersion: kamaji.clastix.io/v1alpha1
kind: DataStore
metadata: {name: default}
spec:
  driver: etcd
  endpoints: ["kamaji-etcd.{{ $namespace }}.svc:2379"]
  tlsConfig:
    {{- range $field, $secret := dict "certificateAuthority" "ca" "clientCertificate" "client-certs" }}
    {{ $field }}:
      certificate:
        secretReference: {namespace: {{ $namespace }}, name: kamaji-etcd-{{ $secret }}, keyPath: tls.crt}
      privateKey:
        secretReference: {namespace: {{ $namespace }}, name: kamaji-etcd-{{ $secret }}, keyPath: tls.key}
    {{- end }}
{{- end }}
