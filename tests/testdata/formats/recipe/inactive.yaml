# Objects and fields that the release of format 2 stored without effect.
apiVersion: v1
kind: Namespace
metadata: {name: inactive}
spec: {finalizers: [example.com/gone]}
---
# In effect, this Secret gets a token, and the next one is deleted.
apiVersion: v1
kind: Secret
metadata: {name: token, namespace: inactive, annotations: {kubernetes.io/service-account.name: default}}
type: kubernetes.io/service-account-token
---
apiVersion: v1
kind: Secret
metadata:
  name: imported
  namespace: inactive
  annotations: {kubernetes.io/service-account.name: gone, kubernetes.io/service-account.uid: gone}
type: kubernetes.io/service-account-token
stringData: {token: from-another-cluster}
---
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
metadata: {name: approved}
spec:
  request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlHTE1EOENBUUF3RERFS01BZ0dBMVVFQXd3QllUQXFNQVVHQXl0bGNBTWhBTkZaUkQrWjNwdXpWQ3dBRUZ1UwpWSko4RDZxaG5OeDRhRkkzNTQyVk85Q0NvQUF3QlFZREsyVndBMEVBWnJDZkZDbis5QS9Id3JYcFFtK2cwanRNClpKdjNOeXZ1ekt2NG9WQlorS2pXd0l6ZW9VSFJSdHpTL1lhSG16eHB2Q2QvbC9yakg1eW9KTElkVVp3akFBPT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg==
  signerName: kubernetes.io/kube-apiserver-client
  usages: [client auth]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: impersonator}
rules: [{apiGroups: [authentication.k8s.io], resources: [users], verbs: [get, "impersonate:user-info"]}]
---
# In effect, this volume is released, because its PVC is gone.
apiVersion: v1
kind: PersistentVolume
metadata: {name: imported}
spec:
  capacity: {storage: 1Mi}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Delete
  claimRef: {namespace: inactive, name: gone, uid: gone}
  hostPath: {path: /nonexistent/volume}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: nas, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: example.com/nas
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: no-affinity, namespace: inactive}
spec:
  hard: {pods: "0"}
  scopeSelector: {matchExpressions: [{scopeName: CrossNamespacePodAffinity, operator: Exists}]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: no-jobs}
spec:
  matchConstraints:
    resourceRules: [{operations: [CREATE], apiGroups: [batch], apiVersions: [v1], resources: [jobs]}]
  validations: [{expression: "false"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: no-jobs}
spec: {policyName: no-jobs, validationActions: [Deny]}
---
apiVersion: networking.k8s.io/v1
kind: ServiceCIDR
metadata: {name: lan}
spec: {cidrs: [192.0.2.0/24]}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web, namespace: shop}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 9
  metrics: [{type: External, external: {metric: {name: queue}, target: {type: Value, value: "1"}}}]
---
apiVersion: v1
kind: Service
metadata:
  name: front
  namespace: inactive
  annotations:
    metallb.io/allow-shared-ip: front
    service.beta.kubernetes.io/load-balancer-source-ranges: 198.51.100.0/24
spec:
  type: LoadBalancer
  selector: {app: front}
  ports: [{port: 8099}]
  externalTrafficPolicy: Local
  healthCheckNodePort: 31999
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: front, namespace: inactive, annotations: {nginx.ingress.kubernetes.io/server-alias: other.example}}
spec:
  ingressClassName: minipod
  rules:
    - host: front.example
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: front, port: {number: 8099}}}}]}
