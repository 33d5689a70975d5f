# The pod of the README: an init container, a sidecar and an app that share a volume and localhost.
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: site, emptyDir: {}}]
  initContainers:
    - name: content   # init container: fills the shared volume and exits
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: [sh, -c, "echo hello > /site/index.html"]
      volumeMounts: [{name: site, mountPath: /site}]
    - name: monitor   # sidecar: keeps running, and reaches the app on localhost
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      restartPolicy: Always
      command: [sh, -c, "while sleep 1; do wget -qO- 127.0.0.1:8080; done"]
  containers:
    - name: app       # serves the shared volume
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: [httpd, -f, -p, "8080", -h, /site]
      volumeMounts: [{name: site, mountPath: /site}]
