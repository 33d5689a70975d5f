# A device plugin that offers /dev/fuse to ten containers on every node, as the resource squat.ai/fuse.
# See docs/guides/add-ons.md.
apiVersion: v1
kind: Namespace
metadata:
  name: devices
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: fuse, namespace: devices}
spec:
  selector: {matchLabels: {app: fuse}}
  template:
    metadata: {labels: {app: fuse}}
    spec:
      automountServiceAccountToken: false
      containers:
        - name: plugin
          image: squat/generic-device-plugin
          imagePullPolicy: IfNotPresent
          args:
            - --domain=squat.ai
            - '--device={"name": "fuse", "groups": [{"count": 10, "paths": [{"path": "/dev/fuse"}]}]}'
          securityContext: {privileged: true}
          volumeMounts: [{name: sockets, mountPath: /var/lib/kubelet/device-plugins}]
      volumes: [{name: sockets, hostPath: {path: /var/lib/kubelet/device-plugins}}]
