# A LoadBalancer restricted to one client network. Each node routes to its local pod and reports its health to an
# external load balancer. The app is busybox's web server, so no registry is needed.
#
#   minictl apply -f /usr/share/minipod/examples/limited-balancer.yaml
#   minictl rollout status daemonset/intranet
#   minictl get service intranet -o 'jsonpath={.spec.healthCheckNodePort}'   # health check: http://NODE:PORT/
#   minictl patch service intranet -p '{"spec":{"loadBalancerSourceRanges":["10.0.0.0/8"]}}'   # your network
#   minictl delete -f /usr/share/minipod/examples/limited-balancer.yaml
apiVersion: v1
kind: Service
metadata:
  name: intranet
spec:
  type: LoadBalancer
  selector: {app: intranet}
  ports:
    - {port: 8088, targetPort: http}
  # Nodes drop traffic from all other clients.
  loadBalancerSourceRanges: [203.0.113.0/24]
  # The clients need no node port.
  allocateLoadBalancerNodePorts: false
  # External traffic stays on the node that receives it. The Service gets a healthCheckNodePort.
  externalTrafficPolicy: Local
  # Traffic to the cluster IP stays on the caller's node if it has a ready pod.
  trafficDistribution: PreferSameNode
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: intranet
spec:
  selector:
    matchLabels: {app: intranet}
  template:
    metadata:
      labels: {app: intranet}
    spec:
      containers:
        - name: web
          image: minipod.local/busybox:latest
          imagePullPolicy: IfNotPresent
          command: ["sh", "-c"]
          args:
            - |
              trap exit TERM
              echo "the intranet on node $NODE" >/tmp/index.html
              httpd -f -p 8080 -h /tmp & wait
          env:
            - name: NODE
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
          ports:
            - {name: http, containerPort: 8080}
          readinessProbe:
            httpGet: {port: http}
            periodSeconds: 1
          resources:
            requests: {cpu: 10m, memory: 16Mi}
