# An interactive pod. Its shell has a terminal and keeps running when you disconnect, so you can attach again.
#
#   minictl apply -f /usr/share/minipod/examples/terminal.yaml
#   minictl attach -it desk                      # leave the shell with exit or Ctrl-D
#   minictl cp notes.txt desk:/root/             # from another terminal
#   minictl debug desk -it --image=minipod.local/busybox --target=shell   # a second shell that sees the first's processes
apiVersion: v1
kind: Pod
metadata:
  name: desk
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers:
    - name: shell
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      stdin: true
      tty: true
      command: ["sh"]
