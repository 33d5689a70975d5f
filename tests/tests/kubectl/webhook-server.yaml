# Runs webhook.py with the machine's Python.
apiVersion: v1
kind: Pod
metadata:
  name: hook
  labels: {app: hook}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: python
    image: minipod.local/busybox
    imagePullPolicy: Never
    command: [/usr/bin/python3, /hook/webhook.py]
    ports: [{name: https, containerPort: 8443}]
    readinessProbe: {tcpSocket: {port: https}, periodSeconds: 1}
    volumeMounts:
    - {name: hook, mountPath: /hook}
    - {name: usr, mountPath: /usr, readOnly: true}
    - {name: usr, mountPath: /lib, subPath: lib, readOnly: true}
    - {name: usr, mountPath: /lib64, subPath: lib64, readOnly: true}
  volumes:
  - {name: hook, secret: {secretName: hook}}
  - {name: usr, hostPath: {path: /usr}}
---
apiVersion: v1
kind: Service
metadata: {name: hook}
spec:
  selector: {app: hook}
  ports: [{port: 443, targetPort: https}]
