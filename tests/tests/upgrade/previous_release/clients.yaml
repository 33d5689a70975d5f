# The client NAME on each node. EVIDENCE stands for a directory of the test.
# Each line of a client's file is a response or an error.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: NAME}
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      hostNetwork: HOST_NETWORK
      dnsPolicy: ClusterFirstWithHostNet
      volumes: [{name: evidence, hostPath: {path: EVIDENCE}}]
      containers:
        - name: main
          image: minipod.local/busybox
          imagePullPolicy: Never
          volumeMounts: [{name: evidence, mountPath: /evidence}]
          env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          command: [sh, -c]
          args:
            - |
              trap exit TERM
              while sleep 0.1; do
                timeout 20 wget -qO- http://good/ || echo FAILED at `date +%T`
              done >>/evidence/NAME-$NODE 2>&1
