# Init containers run in order, and all must succeed before any app container starts.
#
# Each of the three writes its name to the `work` volume. The second fails once and is restarted, while the third and
# the app wait. The first does not run again.
#
#   minictl apply -f /usr/share/minipod/examples/init-order.yaml
#   minictl get pod init-order -w          # Init:0/3, Init:1/3, Init:Error, Init:2/3, PodInitializing, Running
#   minictl logs init-order -c app
apiVersion: v1
kind: Pod
metadata:
  name: init-order
  labels:
    app: init-order
spec:
  terminationGracePeriodSeconds: 5
  volumes:
    - name: work
      emptyDir: {}
  initContainers:
    - name: first
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c", "echo first >> /work/order"]
      volumeMounts:
        - name: work
          mountPath: /work
    - name: second
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args:
        - |
          if [ ! -e /work/second-was-here ]; then
            touch /work/second-was-here
            echo "second: failing once, on purpose" >&2
            exit 1
          fi
          echo second >> /work/order
      volumeMounts:
        - name: work
          mountPath: /work
    - name: third
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c", "echo third >> /work/order"]
      volumeMounts:
        - name: work
          mountPath: /work
  containers:
    - name: app
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args:
        - |
          trap 'exit 0' TERM
          echo "app: started after: $(xargs < /work/order)"
          while :; do sleep 1; done
      volumeMounts:
        - name: work
          mountPath: /work
