# Updates a log collector in all pods of a namespace while the apps keep running. The platform team owns the Sidecar,
# and the app manifests do not mention it. A visitor pod sends requests continuously, and counts failed requests and app
# restarts.
#
#   minictl create namespace blog
#   minictl -n blog apply -f /usr/share/minipod/examples/release-collector.yaml
#   minictl -n blog rollout status deployment/blog
#   minictl -n blog wait pod/visitor --for=condition=Ready
#   minictl -n blog patch sidecar logs -p '{"spec":{"files":{"/etc/version":"2"}}}'
#   minictl -n blog rollout status sidecar/logs
#   minictl -n blog logs visitor -c app --tail=3
#
# Continue with release-proxy.yaml. `minictl delete namespace blog` removes both examples.
apiVersion: minipod.dev/v1
kind: Sidecar
metadata: {name: logs}
spec:
  # Only pods created after the Sidecar are injected, so it comes first in this file.
  selector: {}
  rollout: {steps: [1, 100%], pauseSeconds: 1}
  container:
    name: collector
    image: minipod.local/busybox
    imagePullPolicy: IfNotPresent
    command: [sh, /etc/collect.sh]
    volumeMounts:
      # This volume belongs to the pod.
      - {name: log, mountPath: /log, readOnly: true}
      - {name: position, mountPath: /position}
  # This volume survives rollouts, so the new version resumes where the old one stopped.
  volumes: [{name: position, emptyDir: {}}]
  files:
    /etc/version: "1"
    /etc/collect.sh: |
      trap 'stop=yes' TERM
      echo "collector version $(cat /etc/version)"
      until [ "$stop" ]; do
        sleep 0.5 & wait
        sent=$(cat /position/bytes 2>/dev/null)
        size=$(stat -c %s /log/app.log 2>/dev/null) || continue
        tail -c +$((sent + 1)) /log/app.log | head -c $((size - sent))
        echo $size >/position/bytes
      done
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: blog}
spec:
  replicas: 2
  selector:
    matchLabels: {app: blog}
  template:
    metadata:
      labels: {app: blog}
    spec:
      volumes: [{name: log, emptyDir: {}}]
      containers:
        - name: app
          image: minipod.local/busybox
          imagePullPolicy: IfNotPresent
          command: [sh, -c]
          args:
            - |
              trap exit TERM
              echo started >>/log/app.log
              starts=$(grep -c started /log/app.log)
              echo "$((starts - 1)) restarts of $HOSTNAME, no proxy" >/tmp/index.html
              httpd -f -v -p 8080 -h /tmp 2>>/log/app.log & wait
          volumeMounts: [{name: log, mountPath: /log}]
          readinessProbe:
            httpGet: {port: 8080}
            periodSeconds: 1
            timeoutSeconds: 5
---
apiVersion: v1
kind: Service
metadata: {name: blog}
spec:
  selector: {app: blog}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: v1
kind: Pod
metadata: {name: visitor}
spec:
  volumes: [{name: log, emptyDir: {}}]
  containers:
    - name: app
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: [sh, -c]
      args:
        - |
          trap exit TERM
          until wget -qO /dev/null http://blog/ 2>/dev/null; do sleep 0.1; done
          requests=0 failed=0
          while sleep 0.05; do
            answer=$(wget -qO- http://blog/ 2>&1) || failed=$((failed + 1))
            requests=$((requests + 1))
            echo "$requests requests, $failed failed, $answer" | tee -a /log/app.log
          done
      volumeMounts: [{name: log, mountPath: /log}]
      # The visitor is ready when it has begun to count.
      startupProbe:
        exec: {command: [test, -s, /log/app.log]}
        periodSeconds: 1
        failureThreshold: 300
