# mod.rs creates these directories, in the private machine.
apiVersion: v1
kind: PersistentVolume
metadata: {name: first}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /var/lib/first}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: second}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /var/lib/second}}
