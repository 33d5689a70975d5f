# Objects that version 0.1.1 stores without effect. REQUEST stands for a certificate signing request in base64.
apiVersion: v1
kind: Secret
metadata: {name: old-token, annotations: {kubernetes.io/service-account.name: default}}
type: kubernetes.io/service-account-token
---
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
metadata: {name: old-request}
spec: {request: "REQUEST", signerName: kubernetes.io/kube-apiserver-client, usages: [client auth]}
---
# If this volume were active, it would be released, because its PVC is gone.
apiVersion: v1
kind: PersistentVolume
metadata: {name: old-volume}
spec:
  capacity: {storage: 1Mi}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Retain
  claimRef: {namespace: default, name: gone, uid: gone}
  hostPath: {path: /nonexistent/old-volume}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: old-autoscaler}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: stranger}
  maxReplicas: 9
  metrics: [{type: External, external: {metric: {name: queue}, target: {type: Value, value: "1"}}}]
