# A web site with an injected sidecar, two routes to it, and their client. EVIDENCE stands for a test directory.
apiVersion: minipod.dev/v1
kind: Sidecar
metadata: {name: helper}
spec:
  selector: {matchLabels: {app: site}}
  rollout: {steps: [100%], pauseSeconds: 1}
  files: {/www/index.html: "helper 1\n"}
  container:
    name: helper
    image: minipod.local/busybox
    imagePullPolicy: Never
    command: [sh, -c, "trap exit TERM; httpd -f -p 8081 -h /www & wait"]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: site}
spec:
  selector: {matchLabels: {app: site}}
  template:
    metadata: {labels: {app: site}}
    spec:
      containers:
        - name: main
          image: minipod.local/busybox
          imagePullPolicy: Never
          command: [sh, -c, "trap exit TERM; echo site >/tmp/index.html; httpd -f -p 8080 -h /tmp & wait"]
---
apiVersion: v1
kind: Service
metadata: {name: site}
spec: {selector: {app: site}, ports: [{name: main, port: 8080}, {name: helper, port: 8081}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: site}
spec:
  rules:
    - host: site.localhost
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: site, port: {number: 8080}}}}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: main}
spec: {gatewayClassName: minipod, listeners: [{name: http, protocol: HTTP, port: 80}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: helper}
spec:
  parentRefs: [{name: main}]
  rules: [{backendRefs: [{name: site, port: 8081}]}]
---
# One client on each node. Each line of its file has the responses through the Ingress and through the HTTPRoute.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: visitor}
spec:
  selector: {matchLabels: {app: visitor}}
  template:
    metadata: {labels: {app: visitor}}
    spec:
      volumes: [{name: evidence, hostPath: {path: EVIDENCE}}]
      containers:
        - name: main
          image: minipod.local/busybox
          imagePullPolicy: Never
          volumeMounts: [{name: evidence, mountPath: /evidence}]
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: NODE_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
          command: [sh, -c]
          args:
            - |
              trap exit TERM
              visit() {
                timeout 60 wget -qO- --header 'Host: site.localhost' http://$NODE_IP/ &&
                  timeout 60 wget -qO- http://main-minipod/
              }
              until [ -e /evidence/go ] && visit; do sleep 0.2; done
              while sleep 0.2; do echo $(visit 2>&1); done >>/evidence/$NODE
