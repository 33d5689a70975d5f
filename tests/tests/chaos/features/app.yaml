# One app with both kinds of route. The words between < and > stand for the fields of `App`.
apiVersion: v1
kind: ConfigMap
metadata: {name: <name>}
data:
  # Adds the query as a note to each claim. Answers with the app, the proxy's version, and a line for each claim.
  notes: |
    #!/bin/sh
    body=$(
      echo <name> $HTTP_USER_AGENT
      for claim in $(ls /data 2>/dev/null); do
        echo $QUERY_STRING >>/data/$claim/notes || exit
        echo $claim $(cat /data/$claim/notes)
      done
    ) || printf 'Status: 500 No note\r\n'
    printf 'Content-Length: %s\r\n\r\n%s' ${#body} "$body"
---
apiVersion: v1
kind: Service
metadata: {name: <name>}
spec: {selector: {app: <name>}, ports: [{port: 80, targetPort: proxy}]}
---
apiVersion: apps/v1
kind: <kind>
metadata:
  name: <name>
  annotations: {minipod.dev/sleep-after: 3s, minipod.dev/sleep-depth: <depth>}
spec:
  replicas: <replicas>
  selector: {matchLabels: {app: <name>}}
  template:
    metadata: {labels: {app: <name>, team: shop}}
    spec:
      terminationGracePeriodSeconds: 2
      volumes: [<volumes>{name: script, configMap: {name: <name>, defaultMode: 493}}]
      containers:
        - name: app
          image: minipod.local/busybox
          imagePullPolicy: Never
          command: [sh, -c, "trap exit TERM; echo <name> >/www/index.html; httpd -f -p 8080 -h /www & wait"]
          volumeMounts: [<mounts>{name: script, mountPath: /www/cgi-bin}]
          readinessProbe: {httpGet: {port: 8000}, periodSeconds: 1, timeoutSeconds: 3}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: <name>}
spec:
  rules:
    - host: <name>.localhost
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: <name>, port: {number: 80}}}}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: <name>}
spec:
  parentRefs: [{name: main}]
  hostnames: [<name>.localhost]
  rules: [{backendRefs: [{name: <name>, port: 80}]}]
