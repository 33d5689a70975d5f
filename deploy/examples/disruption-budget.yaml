# A PodDisruptionBudget keeps at least two app=web pods ready during drains, evictions and preemption.
#
#   minictl apply -f /usr/share/minipod/examples/disruption-budget.yaml
#   minictl get pdb                # ALLOWED DISRUPTIONS: 1 when all three are ready
#   minictl evict web-1            # succeeds
#   minictl evict web-2            # refused: the budget needs 2 healthy pods and has 2 currently
#   minictl drain node-a           # evicts what the budget allows, and waits for the rest
#
# These pods have no controller, so evicted ones are not replaced. For such pods, set `minAvailable` to a number. A
# percentage or `maxUnavailable` would be relative to the remaining pods.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: web
spec:
  minAvailable: 2
  selector:
    matchLabels:
      app: web
---
apiVersion: v1
kind: Pod
metadata:
  name: web-1
  labels: {app: web}
spec:
  terminationGracePeriodSeconds: 5
  containers:
    - name: server
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: [sh, -c, "trap 'exit 0' TERM; mkdir -p /www; hostname > /www/index.html; httpd -f -p 8080 -h /www & wait"]
      readinessProbe:
        httpGet: {port: 8080, path: /}
        periodSeconds: 1
      resources:
        requests: {cpu: 50m, memory: 32Mi}
---
apiVersion: v1
kind: Pod
metadata:
  name: web-2
  labels: {app: web}
spec:
  terminationGracePeriodSeconds: 5
  containers:
    - name: server
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: [sh, -c, "trap 'exit 0' TERM; mkdir -p /www; hostname > /www/index.html; httpd -f -p 8080 -h /www & wait"]
      readinessProbe:
        httpGet: {port: 8080, path: /}
        periodSeconds: 1
      resources:
        requests: {cpu: 50m, memory: 32Mi}
---
apiVersion: v1
kind: Pod
metadata:
  name: web-3
  labels: {app: web}
spec:
  terminationGracePeriodSeconds: 5
  containers:
    - name: server
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: [sh, -c, "trap 'exit 0' TERM; mkdir -p /www; hostname > /www/index.html; httpd -f -p 8080 -h /www & wait"]
      readinessProbe:
        httpGet: {port: 8080, path: /}
        periodSeconds: 1
      resources:
        requests: {cpu: 50m, memory: 32Mi}
