# One app with three ports, each published in another place. The app is busybox's web server, so no registry is needed.
#
#   minictl apply -f /usr/share/minipod/examples/private-ports.yaml
#   minictl rollout status deployment/notes
#   minictl label node NAME minipod.dev/site=home   # a node in your home
#   minictl network ports                           # what is open, and where
#   wget -qO- http://127.0.0.1:8183/                # on any node
#   minictl delete -f /usr/share/minipod/examples/private-ports.yaml
apiVersion: v1
kind: Service
metadata:
  name: notes
  annotations:
    # Every node, even one that publishes only the Services that ask for it.
    minipod.dev/publish-on: "*"
spec:
  type: LoadBalancer
  selector: {app: notes}
  ports:
    - {port: 8181, targetPort: http}
---
apiVersion: v1
kind: Service
metadata:
  name: notes-home
  annotations:
    # Only the nodes of one site. The node port is restricted too.
    minipod.dev/publish-on: minipod.dev/site=home
spec:
  type: LoadBalancer
  selector: {app: notes}
  ports:
    - {port: 8182, targetPort: http}
---
apiVersion: v1
kind: Service
metadata:
  name: notes-local
  annotations:
    # Only the programs on a node's own machine, such as a reverse proxy or an ssh tunnel.
    minipod.dev/publish-at: 127.0.0.1
spec:
  type: LoadBalancer
  selector: {app: notes}
  ports:
    - {port: 8183, targetPort: http}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: notes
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
          command: ["sh", "-c"]
          args:
            - |
              trap exit TERM
              echo "my notes" >/tmp/index.html
              httpd -f -p 8080 -h /tmp & wait
          ports:
            - {name: http, containerPort: 8080}
          readinessProbe:
            httpGet: {port: http}
            periodSeconds: 1
          resources:
            requests: {cpu: 10m, memory: 16Mi}
