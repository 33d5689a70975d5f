# The claim NAME of the class CLASS, with its pod NAME-0.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: NAME}
spec: {storageClassName: CLASS, accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: NAME}
spec:
  serviceName: NAME
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      volumes: [{name: data, persistentVolumeClaim: {claimName: NAME}}]
      containers:
        - name: main
          image: minipod.local/busybox
          imagePullPolicy: Never
          workingDir: /data
          volumeMounts: [{name: data, mountPath: /data}]
          command: [sh, -c, "trap exit TERM; sleep infinity & wait"]
