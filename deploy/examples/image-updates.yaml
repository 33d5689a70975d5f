# A Deployment that follows its tag: each Sunday night it installs a digest that is at least three days old, after a
# backup of its volume. It needs a backup destination. See docs/guides/image-updates.md.
#
#   minictl apply -f /usr/share/minipod/examples/image-updates.yaml
#   minictl why deployment/notes
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: notes
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 10Mi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: notes
  annotations:
    minipod.dev/release: Guarded
    minipod.dev/update-schedule: "0 4 * * 0"
    minipod.dev/update-time-zone: Europe/Berlin
    minipod.dev/update-min-age: 3d
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: notes}
  template:
    metadata:
      labels: {app: notes}
    spec:
      containers:
        - name: web
          image: docker.io/library/busybox:stable
          command: ["sh", "-c", "trap exit TERM; httpd -f -p 8080 -h /data & wait"]
          volumeMounts:
            - {name: data, mountPath: /data}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: notes}
