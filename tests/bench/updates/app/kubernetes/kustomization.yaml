# This Kubernetes has neither a DNS server nor a volume provisioner.
resources: [../common, volumes.yaml]
patches:
  - target: {kind: Deployment, name: backend|worker}
    patch: |
      - {op: replace, path: /spec/template/spec/containers/0/env/0/value, value: $(DB_SERVICE_HOST)}
  - patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata: {name: proxy}
      spec:
        template:
          spec:
            containers:
              - {name: web, env: [{name: BACKEND, value: "$(BACKEND_SERVICE_HOST):50051"}]}
