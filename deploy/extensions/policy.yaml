# Limits the replicas of Deployments labelled `limited`. A ConfigMap parameter supplies the limit.
apiVersion: v1
kind: ConfigMap
metadata: {name: replica-limit, namespace: default}
data: {max: "5"}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: replica-limit}
spec:
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    resourceRules: [{operations: [CREATE, UPDATE], apiGroups: [apps], apiVersions: [v1], resources: [deployments]}]
  variables: [{name: limit, expression: int(params.data.max)}]
  validations:
  - expression: object.spec.replicas <= variables.limit
    messageExpression: "'want at most ' + string(variables.limit) + ' replicas'"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: replica-limit}
spec:
  policyName: replica-limit
  validationActions: [Deny]
  paramRef: {name: replica-limit, namespace: default, parameterNotFoundAction: Deny}
  matchResources:
    objectSelector:
      matchExpressions: [{key: limited, operator: Exists}]
