apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: Secret
metadata: {name: old, namespace: shop}
stringData: {password: Planted-value-4f9c2e71b0}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: shop}
data: {colour: blue}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: high}
value: 1000
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: shop}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web, namespace: shop}
spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}
---
apiVersion: v1
kind: Pod
metadata: {name: too-large, namespace: shop}
spec:
  containers: [{name: main, image: minipod.local/busybox, resources: {requests: {memory: 100Ti}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: shop, labels: {app: web}}
spec:
  priorityClassName: high
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}
  volumes:
    - {name: secret, secret: {secretName: old}}
    - {name: settings, configMap: {name: settings}}
    - {name: data, persistentVolumeClaim: {claimName: data}}
  containers:
    - name: main
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: [sleep, "3600"]
      volumeMounts:
        - {name: secret, mountPath: /secret}
        - {name: settings, mountPath: /settings}
        - {name: data, mountPath: /data}
