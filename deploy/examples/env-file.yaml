# An init container computes environment variables and writes them to a file in a volume. The app receives them without
# mounting the volume. Each line is NAME='value', taken literally. A missing file or key blocks the app, unless the
# reference is optional.
apiVersion: v1
kind: Pod
metadata:
  name: env-file
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  volumes:
    - name: found
      emptyDir: {}
  initContainers:
    - name: look
      image: minipod.local/busybox:latest
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args:
        - |
          {
            echo "# found out on $(hostname)"
            echo "WORKERS='4'"
            echo "GREETING='hello,"
            echo "  \"two\" lines'"
          } >/found/app.env
      volumeMounts:
        - name: found
          mountPath: /found
  containers:
    - name: app
      image: minipod.local/busybox:latest
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args: ['echo "$GREETING with $WORKERS workers${REGION:-, region unknown}"; ls /found 2>/dev/null || echo "and no volume"']
      env:
        - name: WORKERS
          valueFrom:
            fileKeyRef: {volumeName: found, path: app.env, key: WORKERS}
        - name: GREETING
          valueFrom:
            fileKeyRef: {volumeName: found, path: app.env, key: GREETING}
        - name: REGION
          valueFrom:
            fileKeyRef: {volumeName: found, path: app.env, key: REGION, optional: true}
