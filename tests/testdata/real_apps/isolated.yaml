# Gives a project under Docker no way to the outside. The test's clients call the container's address.
services:
  app: {ports: !reset [], dns: 127.0.0.1}
  db: {dns: 127.0.0.1}
networks:
  default: {internal: true}
