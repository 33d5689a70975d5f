apiVersion: v1
kind: ServiceAccount
metadata: {name: one}
imagePullSecrets: [{name: first}]
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: one}
spec: {holderIdentity: first, leaseDurationSeconds: 15, renewTime: "2025-01-02T03:04:05.000006Z"}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: one}
rules: [{apiGroups: [""], resources: [pods], resourceNames: [first], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: one}
subjects: [{kind: User, name: first}]
roleRef: {kind: Role, name: one}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: one}
rules: [{apiGroups: [""], resources: [pods], resourceNames: [first], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: one}
subjects: [{kind: User, name: first}]
roleRef: {kind: ClusterRole, name: one}
