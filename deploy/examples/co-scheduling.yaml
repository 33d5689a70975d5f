# Atomic scheduling: an app and its log collector must share a node, so the pod is the unit of scheduling.
#
# The app needs 1Gi and the collector 512Mi. Given node-a (1.25Gi) and node-b (2Gi), a scheduler that placed containers
# individually could put the app on node-a, where the collector does not fit. minipod always places the whole pod on
# node-b. If node-b is full, the pod stays pending, reports why and reserves nothing.
#
#   minictl apply -f /usr/share/minipod/examples/co-scheduling.yaml
#   minictl why co-scheduling
apiVersion: v1
kind: Pod
metadata:
  name: co-scheduling
  labels:
    app: co-scheduling
spec:
  terminationGracePeriodSeconds: 5
  volumes:
    - name: logs
      emptyDir: {}
  containers:
    - name: app
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args:
        - |
          trap 'exit 0' TERM
          n=0
          while :; do
            n=$((n + 1))
            echo "app: event $n" >> /logs/app.log
            sleep 1
          done
      volumeMounts:
        - name: logs
          mountPath: /logs
      resources:
        requests: {cpu: 100m, memory: 1Gi}
        limits: {memory: 1Gi}
    - name: log-collector
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args:
        - |
          trap 'exit 0' TERM
          touch /logs/app.log
          tail -n +1 -F /logs/app.log &
          wait
      volumeMounts:
        - name: logs
          mountPath: /logs
      resources:
        requests: {cpu: 50m, memory: 512Mi}
        limits: {memory: 512Mi}
