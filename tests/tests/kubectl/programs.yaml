# traefik and Prometheus. There is no registry, so the pods get the programs from the directory PROGRAMS of the machine.
apiVersion: v1
kind: ServiceAccount
metadata: {name: watcher}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: watcher}
rules:
  - apiGroups: ["", discovery.k8s.io, networking.k8s.io]
    resources: [services, secrets, nodes, pods, endpoints, endpointslices, ingresses, ingressclasses, namespaces, configmaps]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: watcher}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: watcher}
subjects: [{kind: ServiceAccount, name: watcher, namespace: default}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: config}
data:
  prometheus.yaml: |
    scrape_configs:
      - job_name: shop
        kubernetes_sd_configs: [{role: endpoints}]
        relabel_configs: [{source_labels: [__meta_kubernetes_service_name], regex: shop, action: keep}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop, annotations: {kubernetes.io/ingress.class: traefik}}
spec:
  rules:
    - host: shop.example
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}]}
---
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  containers: [{name: c, image: minipod.local/busybox, imagePullPolicy: Never, command: [sleep, infinity]}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: traefik}
spec:
  selector: {matchLabels: {app: traefik}}
  template:
    metadata: {labels: {app: traefik}}
    spec:
      serviceAccountName: watcher
      containers:
        - name: traefik
          image: minipod.local/busybox
          imagePullPolicy: Never
          command: [/programs/bin/traefik]
          args: [--providers.kubernetesingress, "--entrypoints.web.address=:8000", --global.checknewversion=false]
          volumeMounts:
            - {name: programs, mountPath: /programs}
            - {name: libraries, mountPath: /lib/x86_64-linux-gnu}
            - {name: loader, mountPath: /lib64}
            - {name: config, mountPath: /config}
      volumes:
        - {name: programs, hostPath: {path: PROGRAMS}}
        - {name: libraries, hostPath: {path: /lib/x86_64-linux-gnu}}
        - {name: loader, hostPath: {path: /lib64}}
        - {name: config, configMap: {name: config}}
---
apiVersion: v1
kind: Service
metadata: {name: traefik}
spec: {selector: {app: traefik}, ports: [{port: 80, targetPort: 8000}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: prometheus}
spec:
  selector: {matchLabels: {app: prometheus}}
  template:
    metadata: {labels: {app: prometheus}}
    spec:
      serviceAccountName: watcher
      containers:
        - name: prometheus
          image: minipod.local/busybox
          imagePullPolicy: Never
          command: [/programs/bin/prometheus]
          args: [--config.file=/config/prometheus.yaml, --storage.tsdb.path=/tmp/data]
          volumeMounts:
            - {name: programs, mountPath: /programs}
            - {name: libraries, mountPath: /lib/x86_64-linux-gnu}
            - {name: loader, mountPath: /lib64}
            - {name: config, mountPath: /config}
      volumes:
        - {name: programs, hostPath: {path: PROGRAMS}}
        - {name: libraries, hostPath: {path: /lib/x86_64-linux-gnu}}
        - {name: loader, hostPath: {path: /lib64}}
        - {name: config, configMap: {name: config}}
---
apiVersion: v1
kind: Service
metadata: {name: prometheus}
spec: {selector: {app: prometheus}, ports: [{port: 9090, targetPort: 9090}]}
