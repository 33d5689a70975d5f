# The ambassador pattern. The app listens on 127.0.0.1 and is unreachable from outside the pod. A proxy shares its
# network namespace and exposes it on the pod IP. This proxy only forwards bytes, but could add TLS, rate limits or
# retries to any app without changing it.
#
#   minictl apply -f /usr/share/minipod/examples/ambassador.yaml
#   minictl get pod ambassador -o wide     # its address
apiVersion: v1
kind: Pod
metadata:
  name: ambassador
  labels:
    app: ambassador
spec:
  terminationGracePeriodSeconds: 5
  initContainers:
    # A sidecar starts before the app and stops after it, so the port is open whenever the app runs.
    - name: proxy
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      restartPolicy: Always
      command: ["sh", "-c"]
      args:
        - |
          trap 'exit 0' TERM
          nc -ll -p 80 -e nc 127.0.0.1 8080 &
          wait
      ports:
        - containerPort: 80
      resources:
        requests: {cpu: 10m, memory: 8Mi}
        limits: {memory: 32Mi}
  containers:
    - name: app
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args:
        - |
          trap 'exit 0' TERM
          mkdir -p /www
          echo "hello from an app that knows only localhost" > /www/index.html
          httpd -f -p 127.0.0.1:8080 -h /www &
          wait
      # The probe goes through the proxy, like any other client.
      readinessProbe:
        httpGet: {port: 80, path: /}
        periodSeconds: 1
      resources:
        requests: {cpu: 50m, memory: 16Mi}
        limits: {memory: 64Mi}
