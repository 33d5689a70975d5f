# A pod that fails over when its node is lost, and never runs on two nodes at once. See docs/guides/lost-nodes.md.
#
#   minictl apply -f /usr/share/minipod/examples/move.yaml
#   minictl get pods -o wide       # then switch off the pod's node, or pull its cable
#   minictl why mover              # after 15 s: when it will move; after 30 s: where it came from
#
# The trade-off: the pod also stops if no API server responds for about 20 s, and restarts when one returns.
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
