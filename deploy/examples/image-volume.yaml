# An image volume mounts one image's files into a container of another, without copying them. It is read-only and
# noexec. You can ship new data without rebuilding the app image.
apiVersion: v1
kind: Pod
metadata:
  name: image-volume
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  volumes:
    - name: data
      image:
        reference: minipod.local/toolbox:latest
        pullPolicy: IfNotPresent
  containers:
    - name: reader
      image: minipod.local/busybox:latest
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args:
        - |
          echo "the volume has: $(ls /data | tr '\n' ' ')"
          touch /data/x 2>/dev/null || echo "and nobody can write to it"
      volumeMounts:
        - name: data
          mountPath: /data
