# Pods on all nodes share an NFS export. Install nfs-common on each node, and set your server's address and export path
# in the PersistentVolume. Then run:
#
#   minictl apply -f /usr/share/minipod/examples/nfs.yaml
#   minictl logs -l app=guests     # each pod has appended to the same file
#   minictl delete -f /usr/share/minipod/examples/nfs.yaml   # the files stay on the server
apiVersion: v1
kind: PersistentVolume
metadata:
  name: nas
spec:
  capacity: {storage: 100Gi}
  accessModes: [ReadWriteMany]
  storageClassName: nas
  mountOptions: [nfsvers=4.1]
  nfs: {server: nas.example.org, path: /export}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: shared
spec:
  accessModes: [ReadWriteMany]
  storageClassName: nas
  resources:
    requests: {storage: 1Gi}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: guests
spec:
  replicas: 2
  selector:
    matchLabels: {app: guests}
  template:
    metadata:
      labels: {app: guests}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: app
          image: minipod.local/busybox:latest
          imagePullPolicy: IfNotPresent
          command: [sh, -c, 'hostname >> /data/guests; cat /data/guests; touch /signed; exec sleep infinity']
          # The next pod starts after this one has written. On NFS, concurrent appends from two nodes can lose a line.
          startupProbe: {exec: {command: [test, -e, /signed]}, periodSeconds: 1, failureThreshold: 300}
          volumeMounts:
            - {name: data, mountPath: /data}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: shared}
