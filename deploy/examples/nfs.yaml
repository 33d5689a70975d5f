# Pods on all nodes share a directory of your NAS. Each node needs the package nfs-common.
# Put the address of your server and its exported path into the PersistentVolume. Then:
#
#   minictl apply -f deploy/examples/nfs.yaml
#   minictl logs -l app=guests     # each pod has signed the same file
#   minictl delete -f deploy/examples/nfs.yaml   # the files stay on the server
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
          # The next pod starts when this one has signed. On NFS, two nodes that append at once can lose a line.
          startupProbe: {exec: {command: [test, -e, /signed]}, periodSeconds: 1, failureThreshold: 300}
          volumeMounts:
            - {name: data, mountPath: /data}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: shared}
