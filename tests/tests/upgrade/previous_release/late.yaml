# A Sidecar with default rollout steps. It is newer than the site's pod, and the wiki has no pods, so no pod has it.
apiVersion: minipod.dev/v1
kind: Sidecar
metadata: {name: late}
spec:
  selector: {matchExpressions: [{key: app, operator: In, values: [site, wiki]}]}
  container:
    name: late
    image: minipod.local/busybox
    imagePullPolicy: Never
    command: [sh, -c, "trap exit TERM; sleep infinity & wait"]
---
# Its rollout reaches one of the two client pods before the upgrade, and the other after it.
apiVersion: minipod.dev/v1
kind: Sidecar
metadata: {name: halfway}
spec:
  selector: {matchLabels: {app: visitor}}
  attach: Running
  rollout: {steps: [1, 100%], pauseSeconds: 3600}
  container:
    name: halfway
    image: minipod.local/busybox
    imagePullPolicy: Never
    command: [sh, -c, "trap exit TERM; sleep infinity & wait"]
