# A pod that moves to another node when its own is lost, and never runs twice. docs/guides/lost-nodes.md has the
# details.
#
#   minictl apply -f deploy/examples/move.yaml
#   minictl get pods -o wide       # then switch off the pod's node, or pull its cable
#   minictl why mover              # after 15 s: when it will move; after 30 s: where it came from
#
# The price: the pod also ends when no API server answers for about 20 s. It starts again when one is back.
apiVersion: v1
kind: Pod
metadata:
  name: mover
  annotations:
    minipod.dev/on-node-loss: Move
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: app
      image: minipod.local/busybox:latest
      imagePullPolicy: IfNotPresent
      command: ["sleep", "infinity"]
