# Adds a proxy address to every container of new pods labelled `proxied`. A ConfigMap parameter supplies the address.
apiVersion: v1
kind: ConfigMap
metadata: {name: proxy, namespace: default}
data: {url: "http://proxy.example.com:3128"}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: proxy}
spec:
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    resourceRules: [{operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [pods]}]
  reinvocationPolicy: IfNeeded
  mutations:
  - patchType: ApplyConfiguration
    applyConfiguration:
      expression: |
        Object{spec: Object.spec{
          containers: object.spec.containers.map(container, Object.spec.containers{
            name: container.name,
            env: [Object.spec.containers.env{name: "HTTPS_PROXY", value: params.data.url}]
          })
        }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: proxy}
spec:
  policyName: proxy
  paramRef: {name: proxy, namespace: default, parameterNotFoundAction: Deny}
  matchResources:
    objectSelector:
      matchExpressions: [{key: proxied, operator: Exists}]
