apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: filebox}
spec:
  ingressClassName: minipod
  rules:
    - host: filebox.localhost
      http:
        paths: [{path: /, pathType: Prefix, backend: {service: {name: proxy, port: {number: 8080}}}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: calls}
spec:
  gatewayClassName: minipod
  listeners: [{name: grpc, protocol: HTTP, port: 50051}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: backend}
spec:
  parentRefs: [{name: calls}]
  rules: [{backendRefs: [{name: backend, port: 50051}]}]
