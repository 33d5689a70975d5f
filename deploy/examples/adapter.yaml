# The adapter pattern. The app writes its status to a shared volume in a custom format, and the adapter container serves
# it at http://POD:9100/cgi-bin/metrics in the Prometheus text format. Neither the app nor Prometheus needs to know
# about the other.
#
#   minictl apply -f /usr/share/minipod/examples/adapter.yaml
#   minictl exec adapter -c adapter -- wget -q -O - http://127.0.0.1:9100/cgi-bin/metrics
apiVersion: v1
kind: Pod
metadata:
  name: adapter
  labels:
    app: adapter
spec:
  terminationGracePeriodSeconds: 5
  volumes:
    - name: status
      emptyDir: {medium: Memory, sizeLimit: 1Mi}
  containers:
    - name: app
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args:
        - |
          trap 'exit 0' TERM
          done=0
          while :; do
            done=$((done + 3))
            # Written aside and renamed, so that nobody reads half of it.
            echo "jobs done: $done; jobs waiting: $((done % 7))" > /status/new && mv /status/new /status/now
            sleep 0.5
          done
      volumeMounts:
        - name: status
          mountPath: /status
      resources:
        requests: {cpu: 10m, memory: 8Mi}
        limits: {memory: 32Mi}
    - name: adapter
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args:
        - |
          trap 'exit 0' TERM
          mkdir -p /www/cgi-bin
          cat > /www/cgi-bin/metrics <<'CGI'
          #!/bin/sh
          printf 'Content-Type: text/plain; version=0.0.4\r\n\r\n'
          sed -n 's/jobs done: \([0-9]*\); jobs waiting: \([0-9]*\)/\1 \2/p' /status/now | {
            read -r done waiting
            echo '# HELP app_jobs_done_total Jobs that the app has finished.'
            echo '# TYPE app_jobs_done_total counter'
            echo "app_jobs_done_total $done"
            echo '# HELP app_jobs_waiting Jobs that wait for the app.'
            echo '# TYPE app_jobs_waiting gauge'
            echo "app_jobs_waiting $waiting"
          }
          CGI
          chmod +x /www/cgi-bin/metrics
          httpd -f -p 9100 -h /www &
          wait
      ports:
        - name: metrics
          containerPort: 9100
      volumeMounts:
        - name: status
          mountPath: /status
          readOnly: true
      readinessProbe:
        httpGet: {port: metrics, path: /cgi-bin/metrics}
        periodSeconds: 1
      resources:
        requests: {cpu: 10m, memory: 8Mi}
        limits: {memory: 32Mi}
