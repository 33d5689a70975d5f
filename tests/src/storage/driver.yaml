apiVersion: v1
kind: Pod
metadata: {name: driver-$NODE}
spec:
  nodeName: $NODE
  terminationGracePeriodSeconds: 1
  containers:
    - name: app
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: [/driver]
      env: [{name: NODE, value: $NODE}, {name: DRIVER, value: $DRIVER}]
      securityContext: {privileged: true}
      volumeMounts:
        - {name: program, mountPath: /driver, readOnly: true}
        - {name: state, mountPath: /state}
        - {name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}
  volumes:
    - {name: program, hostPath: {path: "$PROGRAM", type: File}}
    - {name: state, hostPath: {path: "$STATE", type: Directory}}
    - {name: kubelet, hostPath: {path: /var/lib/kubelet, type: Directory}}
