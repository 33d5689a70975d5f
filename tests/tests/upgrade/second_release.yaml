# Objects of version 0.1.1 beside those of the examples. EVIDENCE stands for a directory of the test.
apiVersion: v1
kind: Service
metadata: {name: front}
spec: {type: LoadBalancer, selector: {app: shop}, ports: [{port: 8088, targetPort: http}], externalIPs: [192.0.2.7]}
---
# One client on each node. Each line of its file is a response, or the word FAILED.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: client}
spec:
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}}
    spec:
      volumes: [{name: evidence, hostPath: {path: EVIDENCE}}, {name: secret, secret: {secretName: one}}]
      containers:
        - name: main
          image: minipod.local/busybox
          imagePullPolicy: Never
          volumeMounts: [{name: evidence, mountPath: /evidence}, {name: secret, mountPath: /secret}]
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: NODE_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
          command: [sh, -c]
          args:
            - |
              trap exit TERM
              until [ -e /evidence/go ]; do sleep 0.1; done
              while true; do
                for url in shop db-0.db:5000/goods 192.0.2.7:8088 $NODE_IP:8088; do
                  timeout 20 wget -qO- http://$url || echo FAILED $url at $(date +%T)
                done
                [ -s /secret/password ] || echo FAILED to read the Secret
                sleep 0.1
              done >>/evidence/$NODE 2>&1
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: db}
spec:
  podSelector: {matchLabels: {app: db}}
  ingress:
    - from: [{podSelector: {matchExpressions: [{key: app, operator: In, values: [shop, client]}]}}]
      ports: [{port: 5000}]
---
# The policy blocks this pod from the database. Each line of its file is a response, or the word denied.
apiVersion: apps/v1
kind: Deployment
metadata: {name: stranger}
spec:
  selector: {matchLabels: {app: stranger}}
  template:
    metadata: {labels: {app: stranger}}
    spec:
      volumes: [{name: evidence, hostPath: {path: EVIDENCE}}]
      containers:
        - name: main
          image: minipod.local/busybox
          imagePullPolicy: Never
          volumeMounts: [{name: evidence, mountPath: /evidence}]
          command: [sh, -c]
          args:
            - |
              trap exit TERM
              until [ -e /evidence/go ]; do sleep 0.1; done
              while true; do
                timeout 1 wget -qO- http://db-0.db:5000/goods 2>/dev/null || echo denied
                sleep 0.1
              done >>/evidence/stranger
---
# A new PVC with an empty class is rejected. An existing one keeps its directory.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: archive}
spec:
  serviceName: archive
  selector: {matchLabels: {app: archive}}
  template:
    metadata: {labels: {app: archive}}
    spec:
      containers:
        - name: main
          image: minipod.local/busybox
          imagePullPolicy: Never
          volumeMounts: [{name: data, mountPath: /data}]
          command: [sh, -c, "trap exit TERM; sleep 3600 & wait"]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: "", accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
# Version 0.1.1 stores this scope without effect. The upgrade must not make it deny pods.
apiVersion: v1
kind: ResourceQuota
metadata: {name: no-affinity}
spec:
  hard: {pods: "0"}
  scopeSelector: {matchExpressions: [{scopeName: CrossNamespacePodAffinity, operator: Exists}]}
---
# Version 0.1.1 stores policies without effect. The upgrade must not make this one deny pods.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: no-pods}
spec:
  matchConstraints:
    resourceRules: [{operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [pods]}]
  validations: [{expression: "false"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: no-pods}
spec: {policyName: no-pods, validationActions: [Deny]}
---
# Version 0.1.1 deletes a namespace without regard to these finalizers.
apiVersion: v1
kind: Namespace
metadata: {name: finalized}
spec: {finalizers: [example.com/gone]}
