# What two containers of a pod share, and what they do not.
#
#   shared:    the volume `html`, the network: one interface, one address, one MAC, one localhost, one set of ports
#   separate:  root file systems (each writes its own /who-am-i) and PID namespaces (each is PID 1)
#
# The shell's `$$` is written `$$$$`, because in args `$$` is the escape for a literal `$`.
#
#   minictl apply -f /usr/share/minipod/examples/shared-data.yaml
#   minictl logs shared-data -c reader
#   minictl exec shared-data -c reader -- cat /html/index.html
apiVersion: v1
kind: Pod
metadata:
  name: shared-data
  labels:
    app: shared-data
spec:
  terminationGracePeriodSeconds: 5
  volumes:
    - name: html
      emptyDir: {}
  containers:
    # Serves the volume on the pod's port 80.
    - name: reader
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args:
        - |
          trap 'exit 0' TERM
          echo reader > /who-am-i
          echo "reader: I am PID $$$$ and have $(ip -o link show eth0 | sed 's/.*link.ether //; s/ .*//')" \
            "$(ip -o -4 addr show eth0 | awk '{print $4}')"
          httpd -f -p 80 -h /html &
          wait
      ports:
        - name: http
          containerPort: 80
      volumeMounts:
        - name: html
          mountPath: /html
          readOnly: true
    # Writes the page and fetches it from the reader over localhost.
    - name: writer
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c"]
      args:
        - |
          trap 'exit 0' TERM
          echo writer > /who-am-i
          echo "writer: I am PID $$$$ and have $(ip -o link show eth0 | sed 's/.*link.ether //; s/ .*//')" \
            "$(ip -o -4 addr show eth0 | awk '{print $4}')"
          echo "hello from the writer" > /html/index.html
          until wget -q -O - http://127.0.0.1/; do sleep 0.2; done
          while :; do sleep 1; done
      volumeMounts:
        - name: html
          mountPath: /html
