# Balances single gRPC calls across the pods of the Service `pricing`. Its callers connect to `pricing-calls-minipod:9000`.
# Install the Gateway API CRDs first: see docs/guides/gateway-api.md.
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata:
  name: pricing-calls
spec:
  gatewayClassName: minipod
  # Only pods and nodes reach the Gateway, even if the cluster has an address pool or a load balancer.
  addresses:
    - type: minipod.dev/ClusterIP
  listeners:
    - {name: grpc, protocol: HTTP, port: 9000}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata:
  name: pricing
spec:
  parentRefs:
    - name: pricing-calls
  rules:
    - backendRefs:
        - {name: pricing, port: 9000}
