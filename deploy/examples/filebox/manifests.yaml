# filebox stores documents and counts their words. docs/guides/example-app.md runs it, and creates the Secret.
apiVersion: v1
kind: Service
metadata:
  name: proxy
spec:
  type: LoadBalancer
  selector: {app: proxy}
  ports:
    - {port: 8080}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: proxy
spec:
  selector:
    matchLabels: {app: proxy}
  template:
    metadata:
      labels: {app: proxy}
    spec:
      containers:
        - name: proxy
          image: minipod.local/filebox-proxy:1
          # The request passes through both containers.
          readinessProbe:
            httpGet: {port: 8080, path: /healthz}
            periodSeconds: 1
        - name: web
          image: minipod.local/filebox-app:1
          command: [python3, -m, gunicorn, "--bind=127.0.0.1:8000", --threads=8, web]
---
apiVersion: v1
kind: Service
metadata:
  name: backend
spec:
  selector: {app: backend}
  ports:
    - {port: 50051}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: uploads
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 1Gi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: backend
spec:
  selector:
    matchLabels: {app: backend}
  template:
    metadata:
      labels: {app: backend}
    spec:
      containers:
        - name: backend
          image: minipod.local/filebox-app:1
          env:
            - {name: PGHOST, value: db}
          envFrom:
            - secretRef: {name: database}
          readinessProbe:
            tcpSocket: {port: 50051}
            periodSeconds: 1
          volumeMounts:
            - {name: uploads, mountPath: /uploads}
      volumes:
        - name: uploads
          persistentVolumeClaim: {claimName: uploads}
---
# The worker shares the back end's volume, so both run on one node.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
spec:
  selector:
    matchLabels: {app: worker}
  template:
    metadata:
      labels: {app: worker}
    spec:
      containers:
        - name: worker
          image: minipod.local/filebox-app:1
          command: [python3, worker.py]
          env:
            - {name: PGHOST, value: db}
          envFrom:
            - secretRef: {name: database}
          volumeMounts:
            - {name: uploads, mountPath: /uploads, readOnly: true}
      volumes:
        - name: uploads
          persistentVolumeClaim: {claimName: uploads}
---
apiVersion: v1
kind: Service
metadata:
  name: db
spec:
  selector: {app: db}
  ports:
    - {port: 5432}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: database
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 1Gi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: db
spec:
  selector:
    matchLabels: {app: db}
  template:
    metadata:
      labels: {app: db}
    spec:
      containers:
        - name: db
          image: minipod.local/filebox-db:1
          envFrom:
            - secretRef: {name: database}
          readinessProbe:
            exec:
              command: [pg_isready, -h, 127.0.0.1, -U, postgres]
            periodSeconds: 2
            timeoutSeconds: 2
          volumeMounts:
            - {name: database, mountPath: /data}
      volumes:
        - name: database
          persistentVolumeClaim: {claimName: database}
