# Objects in the samples of format version 5 and later.
#
# The revisions of this Deployment have copies of its ConfigMap, and pin the digest of its image.
apiVersion: apps/v1
kind: Deployment
metadata: {name: pinned, namespace: shop, annotations: {minipod.dev/release: Guarded}}
spec:
  selector: {matchLabels: {app: pinned}}
  template:
    metadata: {labels: {app: pinned}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes:
        - {name: busybox, hostPath: {path: /run/busybox}}
        - {name: page, configMap: {name: page}}
      containers:
        - name: main
          image: minipod.local/app:moving
          command: [busybox, httpd, -f, -h, /page]
          volumeMounts:
            - {name: busybox, mountPath: /bin/busybox}
            - {name: page, mountPath: /page}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: page, namespace: shop}
data: {index.html: "first revision\n"}
---
apiVersion: v1
kind: Service
metadata: {name: on-loopback, namespace: shop, annotations: {minipod.dev/publish-at: 127.0.0.1}}
spec: {type: LoadBalancer, selector: {app: pinned}, ports: [{port: 8082, targetPort: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: on-request, namespace: shop, annotations: {minipod.dev/publish-on: minipod.dev/site=home}}
spec: {type: LoadBalancer, selector: {app: pinned}, ports: [{port: 8083, targetPort: 80}]}
---
# The node publishes only on request, and this Service makes none.
apiVersion: v1
kind: Service
metadata: {name: unpublished, namespace: shop}
spec: {type: LoadBalancer, selector: {app: pinned}, ports: [{port: 8084, targetPort: 80}]}
