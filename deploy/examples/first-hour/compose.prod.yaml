# Overrides for a three-node cluster: three replicas, and a hostname with HTTPS.
services:
  web:
    deploy: {replicas: 3}
    x-minipod: {host: visits.internal}
