# A notebook whose data outlives its machine: a second node keeps a copy, and a plan backs it up every night.
# It needs two nodes with the package btrfs-progs, and a destination with the name nas (docs/guides/backups.md).
#
#   minictl apply -f deploy/examples/protected-data.yaml
#   minictl volume list            # the copy's node and age
#   minictl volume move notes      # changes to the copy's node, and loses nothing
#   minictl get backupplans
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: standby
provisioner: minipod.dev/local-path
parameters:
  standby: "true"
  moveOnDrain: "true"
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: notes
spec:
  storageClassName: standby
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 64Mi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: notebook
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: notebook}
  template:
    metadata:
      labels: {app: notebook}
    spec:
      containers:
        - name: writer
          image: minipod.local/busybox:latest
          imagePullPolicy: IfNotPresent
          command: ["sh", "-c", "trap exit TERM; while date >>/data/notes; do sleep 1 & wait; done"]
          volumeMounts:
            - {name: notes, mountPath: /data}
      volumes:
        - name: notes
          persistentVolumeClaim: {claimName: notes}
---
apiVersion: minipod.dev/v1
kind: BackupPlan
metadata:
  name: notes
spec:
  destination: nas
  claims: [notes]
  schedule: "0 3 * * *"
  keepDaily: 7
  keepWeekly: 4
  exclude:
    - path: "*.tmp"
  hooks:
    # A database would write a checkpoint or a dump here.
    - selector:
        matchLabels: {app: notebook}
      command: ["sh", "-c", "wc -l </data/notes >/data/count"]
  afterHooks:
    - selector:
        matchLabels: {app: notebook}
      command: ["rm", "-f", "/data/count"]
