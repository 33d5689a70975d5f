# Prometheus, scraping API servers, nodes, containers, and every pod and Service annotated with prometheus.io/scrape:
# "true". Nodes need no extra configuration. See docs/guides/monitoring.md.
apiVersion: v1
kind: Namespace
metadata: {name: monitoring}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus, namespace: monitoring}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules:
  - {apiGroups: [""], resources: [nodes, pods, services, endpoints], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [nodes/proxy, nodes/metrics], verbs: [get]}
  - {nonResourceURLs: [/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects: [{kind: ServiceAccount, name: prometheus, namespace: monitoring}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus, namespace: monitoring}
data:
  prometheus.yml: |
    global: {scrape_interval: 30s}
    scrape_configs:
      - job_name: kubernetes-apiservers
        scheme: https
        tls_config: &trust
          ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
        authorization: &login
          credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token
        kubernetes_sd_configs: [{role: endpoints, namespaces: {names: [default]}}]
        relabel_configs:
          - {source_labels: [__meta_kubernetes_service_name], regex: kubernetes, action: keep}

      - job_name: kubernetes-nodes
        metrics_path: /metrics
        scheme: https
        tls_config: *trust
        authorization: *login
        kubernetes_sd_configs: [{role: node}]
        relabel_configs: &through-the-api-server
          - {target_label: __address__, replacement: "kubernetes.default.svc:443"}
          - source_labels: [__meta_kubernetes_node_name, __metrics_path__]
            separator: /proxy
            target_label: __metrics_path__
            replacement: /api/v1/nodes/$1

      - job_name: kubernetes-nodes-cadvisor
        metrics_path: /metrics/cadvisor
        scheme: https
        tls_config: *trust
        authorization: *login
        kubernetes_sd_configs: [{role: node}]
        relabel_configs: *through-the-api-server

      - job_name: kubernetes-nodes-probes
        metrics_path: /metrics/probes
        scheme: https
        tls_config: *trust
        authorization: *login
        kubernetes_sd_configs: [{role: node}]
        relabel_configs: *through-the-api-server

      # /metrics at the port in the pod's annotation prometheus.io/port.
      - job_name: kubernetes-pods
        kubernetes_sd_configs: [{role: pod}]
        relabel_configs:
          - source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_scrape, __meta_kubernetes_pod_phase]
            regex: true;Running
            action: keep
          - source_labels: [__meta_kubernetes_pod_ip, __meta_kubernetes_pod_annotation_prometheus_io_port]
            separator: ":"
            regex: (.+:.+)
            target_label: __address__
          - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
          - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}

      # /metrics at the ports of the Service's pods. kube-state-metrics has its own label `namespace`.
      - job_name: kubernetes-service-endpoints
        honor_labels: true
        kubernetes_sd_configs: [{role: endpoints}]
        relabel_configs:
          - {source_labels: [__meta_kubernetes_service_annotation_prometheus_io_scrape], regex: "true", action: keep}
          - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
          - {source_labels: [__meta_kubernetes_service_name], target_label: service}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: prometheus, namespace: monitoring}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 5Gi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: prometheus, namespace: monitoring}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: prometheus}}
  template:
    metadata: {labels: {app: prometheus}}
    spec:
      serviceAccountName: prometheus
      securityContext: {runAsUser: 65534, runAsGroup: 65534, fsGroup: 65534}
      containers:
        - name: prometheus
          image: prom/prometheus:v3.5.0
          args: [--config.file=/config/prometheus.yml, --storage.tsdb.path=/data, --storage.tsdb.retention.size=4GB]
          ports: [{name: web, containerPort: 9090}]
          readinessProbe:
            httpGet: {path: /-/ready, port: web}
          volumeMounts:
            - {name: config, mountPath: /config}
            - {name: data, mountPath: /data}
      volumes:
        - {name: config, configMap: {name: prometheus}}
        - {name: data, persistentVolumeClaim: {claimName: prometheus}}
---
apiVersion: v1
kind: Service
metadata:
  name: prometheus
  namespace: monitoring
  annotations: {prometheus.io/scrape: "true"}
spec:
  selector: {app: prometheus}
  ports: [{name: web, port: 9090}]
