# Data that outlives its pods. The PersistentVolumeClaim (PVC) is a directory on the node of the first pod that uses it,
# and later pods are scheduled there.
#
#   minictl apply -f /usr/share/minipod/examples/persistent-data.yaml
#   minictl get pvc                # visits: Bound, and on which node
#   minictl delete pod visits && minictl apply -f /usr/share/minipod/examples/persistent-data.yaml
#   minictl logs visits            # start 2
#   minictl delete pod/visits pvc/visits   # deletes the data. The PVC stays Terminating while a pod uses it
#
# Run a database as a Deployment with one replica: its next pod waits until the previous one has stopped.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: visits
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 64Mi
---
apiVersion: v1
kind: Pod
metadata:
  name: visits
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: count
      image: minipod.local/busybox:latest
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args: ['date >>/data/starts; echo "start $(wc -l </data/starts)"; exec sleep infinity']
      volumeMounts:
        - name: data
          mountPath: /data
  volumes:
    - name: data
      persistentVolumeClaim:
        claimName: visits
