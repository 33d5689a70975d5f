# Objects in the samples of format version 3 and later.
apiVersion: minipod.dev/v1
kind: Sidecar
metadata: {name: proxy, namespace: shop}
spec:
  selector: {matchLabels: {app: web}}
  attach: Running
  rollout: {steps: [100%], pauseSeconds: 1}
  files: {/proxy.conf: "a file of the Sidecar\n"}
  container:
    name: proxy
    image: minipod.local/app:stable
    command: [sleep, "100000"]
    volumeMounts: [{name: busybox, mountPath: /bin/busybox}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: sleeper, namespace: shop, annotations: {minipod.dev/sleep-after: 10s, minipod.dev/sleep-depth: Stop}}
spec:
  selector: {matchLabels: {app: sleeper}}
  template:
    metadata: {labels: {app: sleeper}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes:
        - {name: busybox, hostPath: {path: /run/busybox}}
      containers:
        - name: main
          image: minipod.local/app:stable
          command: [busybox, httpd, -f]
          volumeMounts:
            - {name: busybox, mountPath: /bin/busybox}
---
apiVersion: v1
kind: Service
metadata: {name: sleeper, namespace: shop}
spec: {selector: {app: sleeper}, ports: [{port: 80}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, namespace: shop}
spec:
  rules:
    - host: web.localhost
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
