# Fluent Bit on every node. It reads the logs of all containers, adds the labels of their pods, and prints the records.
# Replace the OUTPUT section to send them to your log backend. See docs/guides/logs.md.
apiVersion: v1
kind: Namespace
metadata:
  name: logging
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: fluent-bit, namespace: logging}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: fluent-bit}
rules:
  - {apiGroups: [""], resources: [pods, namespaces], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: fluent-bit}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: fluent-bit}
subjects: [{kind: ServiceAccount, name: fluent-bit, namespace: logging}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: fluent-bit, namespace: logging}
data:
  fluent-bit.conf: |
    [INPUT]
        Name             tail
        Tag              kube.*
        Path             /var/log/containers/*.log
        Exclude_Path     /var/log/containers/*_logging_fluent-bit-*.log
        multiline.parser cri
        Read_from_Head   On
        Refresh_Interval 5
        DB               /var/log/fluent-bit.db
    [FILTER]
        Name   kubernetes
        Match  kube.*
    [OUTPUT]
        Name   stdout
        Match  *
        Format json_lines
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: fluent-bit, namespace: logging}
spec:
  selector: {matchLabels: {app: fluent-bit}}
  template:
    metadata: {labels: {app: fluent-bit}}
    spec:
      serviceAccountName: fluent-bit
      tolerations: [{operator: Exists}]
      containers:
        - name: fluent-bit
          image: fluent/fluent-bit:5.1.1
          command: [/fluent-bit/bin/fluent-bit, --config=/config/fluent-bit.conf]
          volumeMounts:
            - {name: logs, mountPath: /var/log}
            - {name: config, mountPath: /config}
      volumes:
        - {name: logs, hostPath: {path: /var/log}}
        - {name: config, configMap: {name: fluent-bit}}
