apiVersion: v1
kind: Pod
metadata:
  name: web
  labels: {app: web}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: app
    image: minipod.local/busybox
    imagePullPolicy: Never
    command: [sh, -c, 'echo one; echo two; head -c 3000000 /dev/urandom >/tmp/big; echo hello >/tmp/index.html; exec httpd -f -h /tmp']
    readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}
    resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {memory: 64Mi}}
  - name: side
    image: minipod.local/busybox
    imagePullPolicy: Never
    command: [sleep, "1000"]
