# Ships logs to a sink in another pod, so that they outlive the app's pod. The app appends to a file in a shared volume,
# and a collector sidecar sends new data to the sink over HTTP.
#
# Every byte arrives exactly once and in order, across crashes of the app, collector or sink and across graceful pod
# termination. The sink's file length is the only checkpoint: the sink accepts data only at that offset and returns the
# new length, so retries are idempotent. Unsent data is lost if the node fails or the grace period is too short, and
# stored data is lost if the sink's pod is deleted. The app must only append: truncation is an error.
#
# The sink's address comes from a ConfigMap volume. Update it, and the running collector switches to the new address.
#
#   minictl apply -f /usr/share/minipod/examples/log-shipping.yaml
#   minictl get pod log-sink -o wide           # its address, for the ConfigMap:
#   sed "s/ADDRESS/10.42.0.7/" <<'EOF' | minictl apply -f -
#   {apiVersion: v1, kind: ConfigMap, metadata: {name: log-sink}, data: {address: "ADDRESS:9000"}}
#   EOF
#   minictl exec log-sink -c sink -- sh -c 'tail -n 3 /sink/*'
apiVersion: v1
kind: Pod
metadata:
  name: log-sink
  labels:
    app: log-sink
spec:
  terminationGracePeriodSeconds: 5
  volumes:
    - name: sink
      emptyDir: {}
  containers:
    - name: sink
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args:
        - |
          trap 'exit 0' TERM
          mkdir -p /www/cgi-bin /incoming
          # GET ?NAME answers how many bytes there are of NAME. POST ?NAME:OFFSET appends its body if it begins where they end, and answers
          # how many there are then.
          cat > /www/cgi-bin/logs <<'CGI'
          #!/bin/sh
          printf 'Content-Type: text/plain\r\n\r\n'
          name=${QUERY_STRING%%:*}
          offset=${QUERY_STRING#*:}
          case $name in
            ''|*[!a-z0-9-]*) echo "want ?NAME or ?NAME:OFFSET, the name of a-z, 0-9 and -"; exit ;;
          esac
          file=/sink/$name
          body=$(mktemp /incoming/XXXXXX)
          [ "$REQUEST_METHOD" != POST ] || head -c "$CONTENT_LENGTH" > "$body"
          # One at a time from here on. A sink that is started again begins without this lock, as without all that is its own.
          until mkdir "/incoming/$name" 2>/dev/null; do sleep 0.1; done
          touch "$file"
          # A body that broke off is not taken.
          if [ "$(stat -c %s "$body")" = "${CONTENT_LENGTH:-0}" ] && [ "$offset" = "$(stat -c %s "$file")" ]; then
            cat "$body" >> "$file"
          fi
          length=$(stat -c %s "$file")
          rmdir "/incoming/$name"
          rm "$body"
          # Last, because it kills this script if nobody listens any more.
          echo "$length"
          CGI
          chmod +x /www/cgi-bin/logs
          httpd -f -p 9000 -h /www &
          wait
      ports:
        - name: logs
          containerPort: 9000
      volumeMounts:
        - name: sink
          mountPath: /sink
      readinessProbe:
        httpGet: {port: logs, path: /cgi-bin/logs}
        periodSeconds: 1
      resources:
        requests: {cpu: 10m, memory: 16Mi}
        limits: {memory: 64Mi}
---
apiVersion: v1
kind: Pod
metadata:
  name: log-shipping
  labels:
    app: log-shipping
spec:
  terminationGracePeriodSeconds: 20
  volumes:
    - name: logs
      emptyDir: {}
    - name: to
      configMap:
        name: log-sink
        optional: true
  initContainers:
    # Starts before the app and stops after it, so the last line is shipped too.
    - name: collector
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      restartPolicy: Always
      command: ["sh", "-c"]
      args:
        - |
          ending=
          trap 'ending=yes' TERM
          touch /logs/app.log
          echo "collector: ready"
          while :; do
            # Asked first: what the app wrote before its end is in the file by now.
            last=$ending
            url=http://$(cat /to/address 2>/dev/null)/cgi-bin/logs?$ID
            if have=$(timeout 5 wget -q -O - "$url") && [ "$have" -ge 0 ] 2>/dev/null; then
              size=$(stat -c %s /logs/app.log)
              if [ "$have" -gt "$size" ]; then
                echo "collector: the sink has $have bytes, the file only $size: it was cut" >&2
                exit 1
              fi
              if [ "$have" -lt "$size" ]; then
                tail -c +$((have + 1)) /logs/app.log | head -c 65536 > /tmp/batch
                timeout 5 wget -q -O /dev/null --post-file=/tmp/batch "$url:$have" && continue
              elif [ -n "$last" ]; then
                echo "collector: the app ended, $size bytes shipped"
                exit 0
              fi
            fi
            sleep 0.5
          done
      env:
        # Another pod of the same name is another log.
        - name: ID
          valueFrom: {fieldRef: {fieldPath: metadata.uid}}
      volumeMounts:
        - name: logs
          mountPath: /logs
        - name: to
          mountPath: /to
          readOnly: true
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
          n=$(wc -l < /logs/app.log)
          trap 'echo "app: ended after line $(wc -l < /logs/app.log)" >> /logs/app.log; exit 0' TERM
          while :; do
            n=$((n + 1))
            # One write, so that a kill leaves a whole line or none.
            echo "app: line $n" >> /logs/app.log
            sleep 0.1
          done
      volumeMounts:
        - name: logs
          mountPath: /logs
      resources:
        requests: {cpu: 10m, memory: 8Mi}
        limits: {memory: 32Mi}
