# A Deployment that rolls back automatically when a rollout fails. Changing its ConfigMap also triggers a rollout. See
# docs/guides/rollouts.md.
#
#   minictl apply -f /usr/share/minipod/examples/guarded-release.yaml
#   minictl patch configmap greeter -p '{"data":{"PORT":"eighty"}}'
#   minictl rollout status deployment/greeter   # fails, and the old pods still serve
#   minictl why deployment/greeter
#   minictl rollout undo deployment/greeter     # back to the template, ConfigMap and image that served
apiVersion: v1
kind: ConfigMap
metadata:
  name: greeter
data:
  GREETING: hello
  PORT: "8080"
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: greeter
  annotations:
    minipod.dev/release: Guarded
spec:
  replicas: 2
  selector:
    matchLabels: {app: greeter}
  template:
    metadata:
      labels: {app: greeter}
    spec:
      containers:
        - name: web
          image: minipod.local/busybox:latest
          imagePullPolicy: IfNotPresent
          command: ["sh", "-c"]
          args:
            - |
              [ "$PORT" -gt 0 ] 2>/dev/null || { echo "the port $PORT is no number"; exit 1; }
              trap 'sleep 1; exit' TERM
              echo "$GREETING" >/tmp/index.html
              httpd -f -p "$PORT" -h /tmp & wait
          envFrom:
            - configMapRef: {name: greeter}
          readinessProbe:
            httpGet: {port: 8080}
            periodSeconds: 1
---
apiVersion: v1
kind: Service
metadata:
  name: greeter
spec:
  type: NodePort
  selector: {app: greeter}
  ports:
    - {port: 80, targetPort: 8080}
