# A pod that is unready by design. `minictl problems` lists it as silenced, and it sends no alert unless it fails in
# another way. See docs/guides/alerts.md.
apiVersion: v1
kind: Pod
metadata:
  name: standby
  annotations:
    silence.minipod.dev/PodNotReady: '{"comment": "ready only after a failover"}'
spec:
  containers:
    - name: standby
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: [sleep, "1000000"]
      readinessProbe:
        exec:
          command: [test, -e, /tmp/primary]
