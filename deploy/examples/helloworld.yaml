# Four containers that form one application. Because they are in one pod, they share:
#   - localhost: `main` calls `api` on 127.0.0.1, which is unreachable from outside the pod;
#   - memory and sockets, through volumes: `main` calls `compute` over a Unix socket in the `ipc` volume;
#   - files: `main` writes its journal to the `shared` volume, and `log` prints it.
# Each has its own root file system and, by default, its own PID namespace, in which it is PID 1.
#
#   minictl apply -f /usr/share/minipod/examples/helloworld.yaml
#   minictl logs helloworld -c log -f
#
# If you kill `main`, it restarts without affecting the other three.
#
# The shells trap TERM because the kernel drops a signal to PID 1 that has no handler.
apiVersion: v1
kind: Pod
metadata:
  name: helloworld
  labels:
    app: helloworld
spec:
  terminationGracePeriodSeconds: 5
  volumes:
    - name: shared
      emptyDir: {}
    - name: ipc
      emptyDir: {}
  containers:
    # Serves http://127.0.0.1:8080/cgi-bin/hello, on localhost only.
    - name: api
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args:
        - |
          mkdir -p /www/cgi-bin
          cat > /www/cgi-bin/hello <<'CGI'
          #!/bin/sh
          printf 'Content-Type: text/plain\r\n\r\n'
          echo "hello from api to request $QUERY_STRING"
          CGI
          chmod +x /www/cgi-bin/hello
          trap 'exit 0' TERM
          echo "api: listening on 127.0.0.1:8080"
          httpd -f -p 127.0.0.1:8080 -h /www &
          wait
      resources:
        requests: {cpu: 50m, memory: 16Mi}
        limits: {memory: 64Mi}

    # Squares each number received on the Unix socket, one per line.
    - name: compute
      # busybox plus OpenBSD nc, which supports Unix sockets. Use its full path, or the shell runs the busybox applet.
      image: minipod.local/toolbox
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args:
        - |
          trap 'exit 0' TERM
          mkfifo /tmp/answers
          echo "compute: listening on /ipc/compute.sock"
          while :; do
            rm -f /ipc/compute.sock
            /bin/nc -lNU /ipc/compute.sock < /tmp/answers |
              (read -r n && echo "$((n * n))") > /tmp/answers &
            wait $!
          done
      volumeMounts:
        - name: ipc
          mountPath: /ipc
      resources:
        requests: {cpu: 50m, memory: 16Mi}
        limits: {cpu: 500m, memory: 64Mi}

    # Talks to both and keeps a journal.
    - name: main
      image: minipod.local/toolbox
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args:
        - |
          trap 'exit 0' TERM
          echo "main: started" | tee -a /shared/journal.log
          n=0
          while :; do
            n=$((n + 1))
            hello=$(wget -q -O - "http://127.0.0.1:8080/cgi-bin/hello?$n" || echo "api not there yet")
            square=$(echo "$n" | /bin/nc -U -w 2 /ipc/compute.sock || echo "not there yet")
            echo "main: $hello; compute: $n * $n = $square" >> /shared/journal.log
            sleep 1
          done
      volumeMounts:
        - name: shared
          mountPath: /shared
        - name: ipc
          mountPath: /ipc
      resources:
        requests: {cpu: 50m, memory: 16Mi}
        limits: {memory: 64Mi}

    # Prints the journal, so that `minictl logs helloworld -c log` has it.
    - name: log
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args:
        - |
          trap 'exit 0' TERM
          touch /shared/journal.log
          tail -n +1 -F /shared/journal.log &
          wait
      volumeMounts:
        - name: shared
          mountPath: /shared
      resources:
        requests: {cpu: 10m, memory: 8Mi}
        limits: {memory: 32Mi}
