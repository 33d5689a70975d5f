# The test replaces AUTHORITY with the CA certificate.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: labeller}
webhooks:
- name: labeller.example.com
  admissionReviewVersions: [v1beta1]
  sideEffects: None
  clientConfig: {caBundle: AUTHORITY, service: {namespace: default, name: hook, path: /mutate}}
  rules: [{operations: [CREATE, UPDATE], apiGroups: [""], apiVersions: [v1], resources: [configmaps]}]
  objectSelector:
    matchExpressions: [{key: plain, operator: DoesNotExist}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: guard}
webhooks:
- name: guard.example.com
  admissionReviewVersions: [v1, v1beta1]
  sideEffects: None
  clientConfig: {caBundle: AUTHORITY, service: {namespace: default, name: hook, path: /validate}}
  rules:
  - {operations: ["*"], apiGroups: [""], apiVersions: ["*"], resources: [configmaps, pods/exec]}
  - {operations: [CREATE], apiGroups: [example.com], apiVersions: [v1], resources: [crates]}
  namespaceSelector:
    matchLabels: {kubernetes.io/metadata.name: default}
  matchConditions: [{name: not-exempt, expression: "request.name != 'exempt'"}]
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: crates.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {plural: crates, kind: Crate}
  versions:
  - name: v1
    served: true
    storage: true
    deprecated: true
    schema: {openAPIV3Schema: {type: object, properties: {size: {type: string}}}}
  - name: v2
    served: true
    storage: false
    schema: {openAPIV3Schema: {type: object, properties: {count: {type: string}}}}
  conversion:
    strategy: Webhook
    webhook:
      conversionReviewVersions: [v1alpha1, v1beta1]
      clientConfig: {caBundle: AUTHORITY, service: {namespace: default, name: hook, path: /convert}}
