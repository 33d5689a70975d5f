# All that the apps have in common. FAILOVER and ADDRESS stand for choices of the test.
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: standby}
provisioner: minipod.dev/local-path
volumeBindingMode: WaitForFirstConsumer
parameters: {standby: "true", failover: FAILOVER}
---
# Each request passes this proxy, which tells the app its version.
apiVersion: minipod.dev/v1
kind: Sidecar
metadata: {name: proxy}
spec:
  selector: {matchLabels: {team: shop}}
  rollout: {steps: [1, 100%], pauseSeconds: 1, deadlineSeconds: 30}
  container:
    name: helper
    image: minipod.local/nginx
    imagePullPolicy: Never
    command: [sh, /proxy.sh]
    args: [good-0]
    ports: [{name: proxy, containerPort: 8000}]
    readinessProbe: {tcpSocket: {port: proxy}, periodSeconds: 1, timeoutSeconds: 3}
  files:
    /proxy.sh: |
      upstream=8080
      case $1 in
        wrong-upstream-*) upstream=9 ;;
        crash-*) exit 1 ;;
        late-crash-*) (sleep 1; kill 1) & ;;
      esac
      echo "daemon off; master_process off; events {} http { access_log off; server { listen 8000 reuseport;
        location / { proxy_pass http://127.0.0.1:$upstream; proxy_set_header User-Agent $1; } } }" >/tmp/nginx.conf
      exec nginx -c /tmp/nginx.conf
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: from-gateway}
spec:
  podSelector: {}
  ingress:
    - from:
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}
          podSelector: {matchLabels: {app.kubernetes.io/name: minipod-gateway}}
      ports: [{port: proxy}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: from-pods}
spec:
  podSelector: {matchLabels: {app: web}}
  ingress: [{from: [{namespaceSelector: {}}]}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {selector: {matchLabels: {app: web}}, minAvailable: 1}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: main}
spec:
  gatewayClassName: minipod
  addresses: [{value: ADDRESS}]
  listeners: [{name: http, protocol: HTTP, port: 80}]
