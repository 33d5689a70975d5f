apiVersion: minipod.dev/v1
kind: Sidecar
metadata: {name: tool}
spec:
  selector: {}
  volumes: [{name: scratch, emptyDir: {}}]
  container:
    name: helper
    image: minipod.local/busybox
    imagePullPolicy: Never
    command: [sh, -c, 'trap exit TERM; echo $0; sleep infinity & wait', release-1]
    volumeMounts: [{name: scratch, mountPath: /scratch}]
  rollout: {steps: [100%], pauseSeconds: 1}
