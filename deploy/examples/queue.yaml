# A pod that restarts in place for each queue item, keeping its node, IP address and volume. The init container takes
# the next item. The worker exits with 88 if more remain, and its restart rule reruns all containers, starting with the
# init container. After the last item it exits with 0, and the pod completes because restartPolicy is Never. The usual
# restart back-off applies from the third round.
apiVersion: v1
kind: Pod
metadata:
  name: queue
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  volumes:
    - name: work
      emptyDir: {}
  initContainers:
    - name: take
      image: minipod.local/busybox:latest
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args:
        - |
          cd /work
          [ -e queue ] || printf 'one\ntwo\nthree\n' >queue
          head -n 1 queue >item
          sed -i 1d queue
      volumeMounts: [{name: work, mountPath: /work}]
  containers:
    - name: worker
      image: minipod.local/busybox:latest
      imagePullPolicy: IfNotPresent
      restartPolicy: Never
      restartPolicyRules:
        - action: RestartAllContainers
          exitCodes: {operator: In, values: [88]}
      command: ["sh", "-c"]
      args:
        - |
          cd /work
          echo "$(cat item) is done" | tee -a done
          [ -s queue ] && exit 88
          echo "nothing is left: $(wc -l <done) items"
      volumeMounts: [{name: work, mountPath: /work}]
