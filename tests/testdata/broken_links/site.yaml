# A healthy site. The test replaces SITE with its namespace, and edits other parts to break it.
apiVersion: v1
kind: Namespace
metadata: {name: SITE}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: SITE, annotations: {example.org/workload: plain}}
spec:
  replicas: 1
  # A rolling update would keep the last working pod.
  strategy: {type: Recreate}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web, tier: front}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          image: minipod.local/nginx
          imagePullPolicy: Never
          command: [sh, -c, 'echo "$CONFIG" >/etc/nginx/nginx.conf; exec nginx']
          env:
            # Keep-alive is off, because a NetworkPolicy does not affect established connections.
            - name: CONFIG
              value: |
                daemon off;
                events {}
                http {
                  access_log off;
                  keepalive_timeout 0;
                  server { listen 8081; location = /healthz { return 200; } location / { return 404; } }
                  server {
                    listen 8080;
                    location = / { return 200 "hello"; }
                    location = /odd { return 500; }
                    location / { return 404; }
                  }
                }
          ports: [{name: http, containerPort: 8080}]
          readinessProbe: {httpGet: {path: /healthz, port: 8081}, periodSeconds: 1, timeoutSeconds: 5}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: SITE}
spec:
  selector: {app: web, tier: front}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: fence, namespace: SITE}
spec:
  podSelector: {}
  policyTypes: [Ingress]
  ingress: [{}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, namespace: SITE, annotations: {example.org/route: plain}}
spec:
  ingressClassName: minipod
  rules:
    - host: SITE.example
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
