# Gitea with PostgreSQL. Both keep their data in directories of the project.
services:
  app:
    image: ${REGISTRY}/app:1
    command: [sh, /config/start.sh]
    user: "65534:65534"
    restart: unless-stopped
    environment: {HOME: /data, GITEA_WORK_DIR: /data, PGHOST: db, PGUSER: postgres, PGPASSWORD: "${PASSWORD}", NOTE: "${NOTE}"}
    ports: ["8080:8080"]
    volumes: ["./data/gitea:/data", "./config:/config:ro"]
    healthcheck: {test: "wget -qO- http://127.0.0.1:8080/api/healthz", interval: 2s, timeout: 5s, start_period: 1m}
    depends_on: {db: {condition: service_healthy}}
    deploy: {update_config: {monitor: 5s}}
    x-minipod: {update: {schedule: "* * * * *"}}
  db:
    image: ${REGISTRY}/db:1
    restart: unless-stopped
    environment: {PGPASSWORD: "${PASSWORD}"}
    volumes: ["./data/postgres:/data"]
    healthcheck: {test: pg_isready -h 127.0.0.1 -U postgres, interval: 2s, timeout: 5s, start_period: 1m}
    deploy: {update_config: {monitor: 5s}}
