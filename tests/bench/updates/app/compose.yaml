# Adapts filebox's Compose file to the benchmark. compose.sh sets the variables.
services:
  proxy:
    command: [nginx, -e, stderr, -c, /proxy/nginx.conf, -g, env UNCHANGED_NEIGHBOUR;]
    ports: !override ["${PUBLISH_AT}${WEB_PORT}:8080"]
    x-minipod: {host: filebox.localhost, port: 8080}
  web:
    command: [python3, -c, "${PROGRAM}", web, "${WEB_VERSION}"]
    healthcheck: {start_period: 30s}
  monitor:
    image: minipod.local/filebox-app:1
    command: [sh, -c, "trap exit TERM; sleep infinity & wait", UNCHANGED_NEIGHBOUR]
    network_mode: service:proxy
    restart: unless-stopped
  backend:
    command: [python3, -c, "${PROGRAM}", backend, "${BACKEND_VERSION}"]
    x-minipod: {rollback: true}
    ports: ["${PUBLISH_AT}${BACKEND_PORT}:50051"]
    healthcheck: {start_period: 30s}
