# The volume that a provisioner makes for CLAIM on NODE, in the directory PATH.
apiVersion: v1
kind: PersistentVolume
metadata: {name: CLAIM}
spec:
  storageClassName: late
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  claimRef: {namespace: default, name: CLAIM}
  hostPath: {path: PATH, type: DirectoryOrCreate}
  nodeAffinity:
    required:
      nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [NODE]}]}]
