# An app that crashes at each start.
apiVersion: apps/v1
kind: Deployment
metadata: {name: mailer}
spec:
  selector: {matchLabels: {app: mailer}}
  template:
    metadata: {labels: {app: mailer}}
    spec:
      containers:
        - name: mailer
          image: minipod.local/busybox:latest
          imagePullPolicy: IfNotPresent
          command: [sh, -c, "echo 'SMTP_HOST is not set'; exit 1"]
          resources: {requests: {memory: 128Mi}}
