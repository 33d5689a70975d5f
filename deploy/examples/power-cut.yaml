# A site that returns after a power cut without an API server, and a Job that waits for one.
# docs/guides/power-cuts.md has the commands.
apiVersion: v1
kind: Secret
metadata: {name: greeting}
stringData: {index.html: "hello from a sealed Secret\n"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: site}
spec:
  selector: {matchLabels: {app: site}}
  template:
    metadata: {labels: {app: site}}
    spec:
      volumes: [{name: pages, secret: {secretName: greeting}}]
      containers:
        - name: site
          image: minipod.local/busybox
          imagePullPolicy: IfNotPresent
          command: [sh, -c, "trap exit TERM; echo serving; httpd -f -p 8080 -h /pages & wait"]
          volumeMounts: [{name: pages, mountPath: /pages}]
---
apiVersion: v1
kind: Service
metadata: {name: site}
spec:
  selector: {app: site}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: site}
spec:
  tls: [{hosts: [site.test]}]
  rules:
    - host: site.test
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: site, port: {number: 80}}}}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: report}
spec:
  template:
    spec:
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      containers:
        - {name: report, image: minipod.local/busybox, imagePullPolicy: IfNotPresent, command: [sleep, 1h]}
