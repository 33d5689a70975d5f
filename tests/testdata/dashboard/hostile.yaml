# An app with markup wherever the API allows it: in an annotation, a command, a log and a termination message.
# Names and labels cannot have markup, so they are as long as they may be.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: hostile
  annotations: {note: "<img src=x onerror=alert(1)>"}
spec:
  selector: {matchLabels: {app: hostile}}
  template:
    metadata:
      labels: {app: hostile, long: wwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwww}
    spec:
      nodeSelector: {kubernetes.io/hostname: node-a}
      containers:
        - name: wwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwww
          image: minipod.local/busybox:latest
          imagePullPolicy: IfNotPresent
          env: [{name: PASSWORD, value: hunter2}]
          command: [sh, -c]
          args:
            - |
              echo '<img src=x onerror=alert(1)>' | tee /dev/termination-log
              printf '</pre><script>alert(2)</script> \033[31mred\033[0m \342\200\256backwards \377\n'
              head -c 5000 /dev/zero | tr '\0' w; echo
              exit 1
