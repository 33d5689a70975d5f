# A notebook app whose data survives a node failure, with a standby copy on a second node and a nightly BackupPlan.
# Requires two nodes with btrfs-progs and a backup destination named nas (docs/guides/backups.md).
#
#   minictl apply -f /usr/share/minipod/examples/protected-data.yaml
#   minictl volume list            # the copy's node and age
#   minictl volume move notes      # switches to the standby node without data loss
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
