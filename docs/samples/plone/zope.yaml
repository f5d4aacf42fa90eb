apiVersion: apps/v1
kind: Deployment
metadata:
  name: plone
spec:
  replicas: 2
  selector:
    matchLabels: {app: plone}
  template:
    metadata:
      labels: {app: plone}
    spec:
      automountServiceAccountToken: false
      securityContext:
        # The image's user "plone".
        runAsUser: 500
        runAsGroup: 500
        fsGroup: 500
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: plone}
      containers:
        - name: plone
          # An imported site needs an image with its own Plone version and add-ons.
          # Add the package uvloop to it, which makes uncached reads cheaper for the ZEO client.
          # Before you change the tag, check that the image still has the entrypoint and the etc/zeo.conf used here.
          image: plone/plone-backend:6.2.2
          command: [sh, -c, "sh /etc/plone/add-tls.sh && exec /app/docker-entrypoint.sh start"]
          env:
            # Also makes the image start with etc/zeo.conf.
            - {name: ZEO_ADDRESS, value: "site-relay:8100"}
            # Objects in memory, for each of Zope's threads.
            - {name: ZODB_CACHE_SIZE, value: "50000"}
            # Records in a temporary file, for the whole pod.
            - {name: ZEO_CLIENT_CACHE_SIZE, value: 512MB}
          ports:
            - {name: http, containerPort: 8080}
          startupProbe:
            httpGet: {path: /ok, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 150
          readinessProbe:
            httpGet: {path: /ok, port: http}
            timeoutSeconds: 10
          resources:
            requests: {cpu: 500m, memory: 1Gi, ephemeral-storage: 5Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/plone}
            - {name: config, mountPath: /app/etc/zope.conf.d/archive.conf, subPath: archive.conf}
            - {name: site-tls, mountPath: /etc/zeo/tls}
            - {name: archive-tls, mountPath: /etc/zeo/archive-tls}
            - {name: caches, mountPath: /data}
      volumes:
        - {name: config, configMap: {name: plone}}
        - {name: site-tls, secret: {secretName: site-client-tls}}
        - {name: archive-tls, secret: {secretName: archive-client-tls}}
        - {name: caches, emptyDir: {}}
---
apiVersion: v1
kind: Service
metadata:
  name: plone
spec:
  selector: {app: plone}
  ports:
    - {name: http, port: 8080, targetPort: http}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: plone
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: plone}
