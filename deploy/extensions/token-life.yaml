# Limits the lifetime of user-requested service account tokens to 24 hours. Tokens mounted in pods are unaffected.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: token-life
spec:
  matchConstraints:
    resourceRules:
    - {operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [serviceaccounts/token]}
  validations:
  - expression: object.spec.expirationSeconds <= 24 * 3600
    reason: Forbidden
    message: want a token for at most 24 hours
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: token-life
spec:
  policyName: token-life
  validationActions: [Deny]
---
# Tokens stored in token Secrets never expire.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: no-token-secrets
spec:
  matchConstraints:
    resourceRules:
    - {operations: [CREATE, UPDATE], apiGroups: [""], apiVersions: [v1], resources: [secrets]}
  validations:
  - expression: object.type != 'kubernetes.io/service-account-token' || has(object.metadata.deletionTimestamp)
    reason: Forbidden
    message: want a token from `kubectl create token`, which expires
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: no-token-secrets
spec:
  policyName: no-token-secrets
  validationActions: [Deny]
