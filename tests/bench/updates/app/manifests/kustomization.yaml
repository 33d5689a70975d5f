# Guards the rollouts, and sends the requests and the gRPC calls through the gateway.
resources: [../common, routes.yaml]
patches:
  - target: {kind: Deployment, name: proxy|backend}
    patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: any
        annotations: {minipod.dev/release: Guarded, minipod.dev/release-back-with-claims: "true"}
  - patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata: {name: proxy}
      spec:
        template:
          spec:
            containers:
              - {name: web, env: [{name: BACKEND, value: "calls-minipod:50051"}]}
