# filebox stores documents and counts their words. docs/guides/example-app.md runs it.
name: filebox

x-app: &app
  image: minipod.local/filebox-app:1
  restart: unless-stopped
x-database: &database
  PGHOST: db
  PGPASSWORD: ${PASSWORD:?set it in .env}

services:
  proxy:
    image: minipod.local/filebox-proxy:1
    build: proxy
    restart: unless-stopped
    ports: ["8080:8080"]
  web:
    <<: *app
    command: python3 -m gunicorn --bind=127.0.0.1:8000 --threads=8 web
    network_mode: service:proxy
    healthcheck: {test: "busybox wget -qO- http://127.0.0.1:8080/healthz", interval: 2s, timeout: 2s}
    depends_on:
      backend: {condition: service_healthy}
  backend:
    <<: *app
    build: app
    environment: *database
    volumes: ["uploads:/uploads"]
    healthcheck: {test: "busybox nc 127.0.0.1 50051 -e true", interval: 2s, timeout: 2s}
    depends_on:
      db: {condition: service_healthy}
  worker:
    <<: *app
    command: python3 worker.py
    environment: *database
    volumes: ["uploads:/uploads:ro"]
    depends_on:
      db: {condition: service_healthy}
  db:
    image: minipod.local/filebox-db:1
    build: db
    restart: unless-stopped
    environment: *database
    volumes: ["database:/data"]
    healthcheck: {test: pg_isready -h 127.0.0.1 -U postgres, interval: 2s, timeout: 2s, start_period: 2m}

volumes:
  database:
  uploads:
