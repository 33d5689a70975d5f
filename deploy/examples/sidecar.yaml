# A log collector as a sidecar: an init container that keeps running (restartPolicy: Always).
#
# It starts before the app and stops after it, so no line is missed. It does not keep the pod running: when the app
# exits, the pod completes, here as Succeeded.
#
#   minictl apply -f /usr/share/minipod/examples/sidecar.yaml
#   minictl get pod sidecar -w
#   minictl logs sidecar -c log-collector
apiVersion: v1
kind: Pod
metadata:
  name: sidecar
  labels:
    app: sidecar
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 5
  volumes:
    - name: logs
      emptyDir: {}
  initContainers:
    - name: log-collector
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      restartPolicy: Always
      command: ["sh", "-c"]
      args:
        - |
          touch /logs/app.log
          echo "log-collector: ready before the app"
          tail -n +1 -F /logs/app.log &
          tail=$!
          # tail looks once a second: give it that second before the last count.
          trap 'sleep 1.2; kill $tail; echo "log-collector: the app ended, $(wc -l < /logs/app.log) lines collected"; exit 0' TERM
          wait
      volumeMounts:
        - name: logs
          mountPath: /logs
  containers:
    - name: app
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args:
        - |
          for n in 1 2 3 4 5; do
            echo "app: line $n of 5" >> /logs/app.log
            sleep 0.5
          done
          echo "app: done"
      volumeMounts:
        - name: logs
          mountPath: /logs
