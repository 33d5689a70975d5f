# The guarded Deployment NAME. It responds with a word from its ConfigMap and the version of its loaded image.
apiVersion: v1
kind: ConfigMap
metadata: {name: NAME}
data: {WORD: version}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: NAME
  annotations: {minipod.dev/release: Guarded, minipod.dev/release-watch: 1s}
spec:
  replicas: 2
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      containers:
        - name: main
          image: minipod.local/app:stable
          imagePullPolicy: Never
          envFrom: [{configMapRef: {name: NAME}}]
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
          command: [sh, -c]
          args:
            - |
              # Keep serving until the nodes have stopped sending connections.
              trap 'sleep 5; exit' TERM
              echo $WORD `cat /version` >/tmp/index.html
              httpd -f -p 8080 -h /tmp & wait
---
apiVersion: v1
kind: Service
metadata: {name: NAME}
spec: {selector: {app: NAME}, ports: [{port: 80, targetPort: 8080}]}
