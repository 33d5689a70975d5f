# A Gateway and a route for the shop example. Install the Gateway API CRDs first: see docs/guides/gateway-api.md.
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata:
  name: main
spec:
  gatewayClassName: minipod
  listeners:
    - {name: http, protocol: HTTP, port: 80}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: shop
spec:
  parentRefs:
    - name: main
  hostnames: [shop.localhost]
  rules:
    - backendRefs:
        - {name: shop, port: 80}
    - matches:
        - path: {type: PathPrefix, value: /old}
      filters:
        - type: URLRewrite
          urlRewrite:
            path: {type: ReplacePrefixMatch, replacePrefixMatch: /}
      backendRefs:
        - {name: shop, port: 80}
