# Additions for three machines: three pods, and a name with HTTPS.
services:
  web:
    deploy: {replicas: 3}
    x-minipod: {host: visits.internal}
