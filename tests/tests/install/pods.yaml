# Two pods for the shutdown of the node `two`. The first logs its start and termination to a file on the node.
apiVersion: v1
kind: Pod
metadata: {name: stayer}
spec:
  nodeName: two
  restartPolicy: OnFailure
  volumes: [{name: notes, hostPath: {path: /var/tmp}}, {name: memory, emptyDir: {medium: Memory}}]
  containers:
    - name: app
      image: nginx
      imagePullPolicy: IfNotPresent
      command: [sh, -c, "trap 'echo TERM >>/notes/stayer; exit 0' TERM; echo start >>/notes/stayer; sleep 1d & wait"]
      lifecycle: {preStop: {exec: {command: [sh, -c, "sleep 1; echo preStop >>/notes/stayer"]}}}
      resources: {limits: {memory: 64Mi, cpu: 500m}}
      volumeMounts: [{name: notes, mountPath: /notes}, {name: memory, mountPath: /memory}]
---
apiVersion: v1
kind: Pod
metadata: {name: mover, annotations: {minipod.dev/on-node-loss: Move}}
spec:
  nodeName: two
  containers: [{name: app, image: nginx, imagePullPolicy: IfNotPresent}]
