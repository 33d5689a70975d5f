# The apps that run during the upgrades of round_trip.rs.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, annotations: {minipod.dev/release: Guarded}}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: main
          image: nginx
          envFrom: [{secretRef: {name: web}}]
---
apiVersion: v1
kind: Secret
metadata: {name: web}
stringData: {PASSWORD: only-for-this-test}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  ingressClassName: minipod
  defaultBackend: {service: {name: web, port: {number: 80}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
        - name: main
          image: nginx
          command: [sh, -c, "echo welcome >/data/index.html; httpd -f -h /data"]
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {clusterIP: None, selector: {app: db}, ports: [{port: 80}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: db}
spec: {podSelector: {matchLabels: {app: db}}, ingress: [{from: [{podSelector: {matchLabels: {app: client}}}]}]}
---
# A client on each node calls the apps by their names, and through its node's gateway. It notes the outcome of each
# round in a file on the node, from the first round that succeeds.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: client}
spec:
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}}
    spec:
      volumes: [{name: notes, hostPath: {path: /var/tmp}}]
      containers:
        - name: main
          image: nginx
          volumeMounts: [{name: notes, mountPath: /notes}]
          env: [{name: NODE_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}]
          command: [sh, -c]
          args:
            - |
              call_all() {
                for host in web db-0.db $NODE_IP; do
                  page=$(busybox timeout 20 busybox wget -qO- http://$host/ 2>&1)
                  [ "$page" = welcome ] || { echo "$host at $(busybox date +%T): $page"; return 1; }
                done
                echo served
              }
              until call_all; do sleep 0.2; done
              while true; do call_all >>/notes/client; sleep 0.2; done
