{{- include "standby-cluster.dropDisabled" . }}
{{- if eq .Values.preset "kamaji" }}
{{- $name := include "standby-cluster.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $ca := include "standby-cluster.caSecret" . }}
{{- if not .Values.kamaji.caSecret }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
  namespace: {{ $namespace | quote }}
  {{- include "standby-cluster.metadata" . | nindent 2 }}
spec:
  selfSigned: {}
---
# Kamaji signs each tenant's certificate with this CA, so it keeps its key, and outlives the release.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $ca }}
  namespace: {{ $namespace | quote }}
  labels:
    {{- include "standby-cluster.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  isCA: true
  commonName: {{ $ca }}
  secretName: {{ $ca }}
  duration: 87600h
  privateKey: {algorithm: RSA, size: 2048, rotationPolicy: Never}
  issuerRef: {name: {{ $name }}-self-signed}
---
{{- end }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-kamaji
  namespace: {{ $namespace | quote }}
  {{- include "standby-cluster.metadata" . | nindent 2 }}
spec:
  ca: {secretName: {{ $ca | quote }}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-kamaji-server
  namespace: {{ $namespace | quote }}
  {{- include "standby-cluster.metadata" . | nindent 2 }}
spec:
  secretName: {{ $name }}-kamaji-server
  duration: 8760h
  {{- /* ECDSA takes a node less CPU time for a handshake. */}}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth]
  dnsNames:
    - localhost
    {{- range $suffix := list "relay" "ha" "rw" "ro" "r" }}
    - {{ $name }}-{{ $suffix }}
    - {{ $name }}-{{ $suffix }}.{{ $namespace }}.svc
    {{- end }}
    {{- /* `extraNames` does not apply to a certificate that the operator has not issued. */}}
    {{- $addresses := list }}
    {{- range dig "tls" "extraNames" list .Values.spec }}
    {{- if regexMatch "^[0-9.]+$|:" . }}
    {{- $addresses = append $addresses . }}
    {{- else }}
    - {{ . | quote }}
    {{- end }}
    {{- end }}
  {{- with $addresses }}
  ipAddresses: {{ toJson . }}
  {{- end }}
  issuerRef: {name: {{ $name }}-kamaji}
---
# Kamaji creates each tenant's user and role with this certificate.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-kamaji-root
  namespace: {{ $namespace | quote }}
  {{- include "standby-cluster.metadata" . | nindent 2 }}
spec:
  secretName: {{ $name }}-kamaji-root
  commonName: root
  duration: 8760h
  usages: [digital signature, key encipherment, client auth]
  issuerRef: {name: {{ $name }}-kamaji}
---
{{- if not (dig "etcd" "auth" "" .Values.spec) }}
{{- $secret := printf "%s-root-password" $name }}
{{- $existing := lookup "v1" "Secret" $namespace $secret }}
# Authentication needs a password for root, although Kamaji uses none.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  namespace: {{ $namespace | quote }}
  {{- include "standby-cluster.metadata" . | nindent 2 }}
data:
  password: {{ dig "data" "password" (randAlphaNum 32 | b64enc) $existing }}
---
{{- end }}
{{- if ne (toString .Values.kamaji.createDataStore) "false" }}
apiVersion: kamaji.clastix.io/v1alpha1
kind: DataStore
metadata:
  name: {{ .Values.kamaji.dataStoreName | default $name | quote }}
  {{- include "standby-cluster.metadata" . | nindent 2 }}
spec:
  driver: etcd
  endpoints:
    {{- range splitList "," (include "standby-cluster.endpoints" .) }}
    - {{ . }}
    {{- end }}
  tlsConfig:
    certificateAuthority:
      certificate:
        secretReference: {namespace: {{ $namespace | quote }}, name: {{ $ca | quote }}, keyPath: tls.crt}
      privateKey:
        secretReference: {namespace: {{ $namespace | quote }}, name: {{ $ca | quote }}, keyPath: tls.key}
    clientCertificate:
      certificate:
        secretReference: {namespace: {{ $namespace | quote }}, name: {{ $name }}-kamaji-root, keyPath: tls.crt}
      privateKey:
        secretReference: {namespace: {{ $namespace | quote }}, name: {{ $name }}-kamaji-root, keyPath: tls.key}
{{- end }}
{{- end }}
