# Plone 6 on Standby. Copy this directory, set the bucket in clusters.yaml, and run:
#   kubectl create secret generic s3 --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
#   kubectl create secret generic backup-keys --from-literal=k1=$(openssl rand -hex 32)
#   kubectl apply -f clusters.yaml
#   kubectl standby import ...   # an existing site, before Zope connects
#   kubectl apply -k .
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - clusters.yaml
  - zope.yaml
configMapGenerator:
  - name: plone
    files:
      - add-tls.sh
      - storage.conf
      - archive.conf
