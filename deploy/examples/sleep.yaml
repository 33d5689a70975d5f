# Two apps that pause or scale to zero when idle, with short timeouts for the demo. See docs/guides/sleep.md.
#
#   minictl apply -f /usr/share/minipod/examples/sleep.yaml
#   minictl get deployments -w     # both are asleep after a few seconds
#   minictl get services           # a request to an app's node port wakes it
#   minictl wake deployment/wiki   # so does this
#   minictl why deployment/wiki
apiVersion: apps/v1
kind: Deployment
metadata:
  name: notes
  annotations:
    # The default mode, Freeze, pauses the processes and keeps their memory.
    minipod.dev/sleep-after: 10s
spec:
  selector:
    matchLabels: {app: notes}
  template:
    metadata:
      labels: {app: notes}
    spec:
      containers:
        - name: web
          image: minipod.local/busybox:latest
          imagePullPolicy: IfNotPresent
          command: ["sh", "-c", "trap exit TERM; echo notes >/tmp/index.html; httpd -f -p 8080 -h /tmp & wait"]
---
apiVersion: v1
kind: Service
metadata:
  name: notes
spec:
  type: NodePort
  selector: {app: notes}
  ports:
    - {port: 80, targetPort: 8080}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: wiki
  annotations:
    minipod.dev/sleep-after: 10s
    # Scale to zero: the pods are deleted, and the next connection starts new ones.
    minipod.dev/sleep-depth: Stop
spec:
  selector:
    matchLabels: {app: wiki}
  template:
    metadata:
      labels: {app: wiki}
    spec:
      containers:
        - name: web
          image: minipod.local/busybox:latest
          imagePullPolicy: IfNotPresent
          command: ["sh", "-c", "trap exit TERM; echo wiki >/tmp/index.html; httpd -f -p 8080 -h /tmp & wait"]
---
apiVersion: v1
kind: Service
metadata:
  name: wiki
spec:
  type: NodePort
  selector: {app: wiki}
  ports:
    - {port: 80, targetPort: 8080}
