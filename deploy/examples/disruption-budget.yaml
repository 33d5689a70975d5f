# A disruption budget: of the pods with app=web at least two stay ready whatever is drained, evicted or preempted on purpose.
#
#   minictl apply -f deploy/examples/disruption-budget.yaml
#   minictl get pdb                # ALLOWED DISRUPTIONS: 1 when all three are ready
#   minictl evict web-1            # goes
#   minictl evict web-2            # refused: the budget needs 2 healthy pods and has 2 currently
#   minictl drain node-a           # evicts what it may, and waits for the rest
#
# These pods have no controller, so nothing replaces an evicted one. For such pods, give `minAvailable` as a number. A percentage and
# `maxUnavailable` would count from the pods that are left.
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
