# A pod that calls the API. Its service account may read the pods of its namespace, and nothing else.
# minictl is a static binary, so you can copy it into the pod:
#
#   minictl apply -f /usr/share/minipod/examples/service-account.yaml
#   minictl wait pod/reader --for=condition=Ready
#   minictl cp "$(which minictl)" reader:/bin/minictl
#   minictl exec reader -- minictl get pods
#   minictl exec reader -- minictl get secrets     # forbidden
apiVersion: v1
kind: ServiceAccount
metadata:
  name: reader
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: read-pods
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: reader
subjects:
  - kind: ServiceAccount
    name: reader
    namespace: default
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: read-pods
---
apiVersion: v1
kind: Pod
metadata:
  name: reader
spec:
  serviceAccountName: reader
  terminationGracePeriodSeconds: 1
  containers:
    - name: shell
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      env:
        - name: MINIPOD_KUBECONFIG
          value: /tmp/kubeconfig
      # Builds a kubeconfig from the environment variables and files that every pod gets.
      command:
        - sh
        - -c
        - |
          account=/var/run/secrets/kubernetes.io/serviceaccount
          cat > $MINIPOD_KUBECONFIG <<END
          apiVersion: v1
          kind: Config
          current-context: pod
          contexts: [{name: pod, context: {cluster: own, user: pod, namespace: $(cat $account/namespace)}}]
          users: [{name: pod, user: {tokenFile: $account/token}}]
          clusters:
          - name: own
            cluster:
              server: https://$KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT
              certificate-authority: $account/ca.crt
          END
          exec sleep infinity
