apiVersion: minipod.dev/v1
kind: Config
currentContext: shop
contexts:
- name: shop
  server: http://127.0.0.1:7650
  namespace: shop
