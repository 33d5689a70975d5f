# A web shop: a Deployment behind a Service, a database in a StatefulSet, and a CronJob for backups.
# All components use busybox's web server, so no registry is needed.
#
#   minictl apply -f /usr/share/minipod/examples/shop.yaml
#   minictl rollout status deployment/shop
#   minictl get services           # shop is reachable on every node's node port
#   minictl expose deployment/shop --host shop.localhost   # a host name: docs/guides/ingress.md
#   minictl patch deployment shop -p '{"spec":{"template":{"metadata":{"labels":{"version":"2"}}}}}'
#   minictl why deployment/shop
#   minictl volume move data-db-0  # moves the database and its data to another node
#   minictl backup create          # needs a destination: docs/guides/backups.md
#   minictl delete -f /usr/share/minipod/examples/shop.yaml   # keeps the PVC data-db-0
apiVersion: v1
kind: Service
metadata:
  name: shop
spec:
  type: NodePort
  selector: {app: shop}
  ports:
    - {port: 80, targetPort: http}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  replicas: 3
  selector:
    matchLabels: {app: shop}
  template:
    metadata:
      labels: {app: shop, version: "1"}
    spec:
      containers:
        - name: web
          image: minipod.local/busybox:latest
          imagePullPolicy: IfNotPresent
          command: ["sh", "-c"]
          args:
            - |
              trap exit TERM
              until wget -qO /tmp/goods http://db-0.db:5000/goods; do sleep 0.2; done
              echo "version $VERSION sells $(cat /tmp/goods)" >/tmp/index.html
              httpd -f -p 8080 -h /tmp & wait
          env:
            - name: VERSION
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['version']"}
          ports:
            - {name: http, containerPort: 8080}
          readinessProbe:
            httpGet: {port: http}
            periodSeconds: 1
          resources:
            requests: {cpu: 10m, memory: 16Mi}
---
# A headless Service gives each pod of the StatefulSet a name: db-0.db.
apiVersion: v1
kind: Service
metadata:
  name: db
spec:
  clusterIP: None
  selector: {app: db}
  ports:
    - {port: 5000}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: db
spec:
  serviceName: db
  selector:
    matchLabels: {app: db}
  template:
    metadata:
      labels: {app: db}
    spec:
      containers:
        - name: db
          image: minipod.local/busybox:latest
          imagePullPolicy: IfNotPresent
          command: ["sh", "-c"]
          args:
            - |
              trap exit TERM
              [ -e /data/goods ] || echo tea >/data/goods
              httpd -f -p 5000 -h /data & wait
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOncePod]
        resources:
          requests: {storage: 64Mi}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: backup
spec:
  schedule: "30 2 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: OnFailure
          containers:
            - name: copy
              image: minipod.local/busybox:latest
              imagePullPolicy: IfNotPresent
              command: ["wget", "-qO-", "http://db-0.db:5000/goods"]
