# Objects in the samples of format version 1 and later.
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: Secret
metadata: {name: login, namespace: shop}
stringData: {password: "only-for-this-sample\n"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: shop}
data: {colour: "blue\n"}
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
metadata: {name: single, namespace: shop}
spec: {minAvailable: 1, selector: {matchLabels: {app: single}}}
---
apiVersion: v1
kind: Pod
metadata: {name: single, namespace: shop, labels: {app: single}}
spec:
  priorityClassName: high
  terminationGracePeriodSeconds: 1
  volumes:
    - {name: busybox, hostPath: {path: /run/busybox}}
    - {name: secret, secret: {secretName: login}}
    - {name: settings, configMap: {name: settings}}
    - {name: data, persistentVolumeClaim: {claimName: data}}
  containers:
    - name: main
      image: minipod.local/app:stable
      command: [sleep, "100000"]
      volumeMounts:
        - {name: busybox, mountPath: /bin/busybox}
        - {name: secret, mountPath: /secret}
        - {name: settings, mountPath: /settings}
        - {name: data, mountPath: /data}
