# A web app that counts its visits in a database. docs/guides/first-hour.md runs it.
name: visits
services:
  web:
    build: app
    ports: ["8000:8000"]
    healthcheck: {test: "wget -qO- http://127.0.0.1:8000/health", interval: 2s, timeout: 2s}
    depends_on:
      db: {condition: service_healthy}
  db:
    image: redis:7
    command: redis-server --dir /data --appendonly yes --protected-mode no
    healthcheck: {test: redis-cli ping, interval: 2s, timeout: 2s}
    volumes: ["data:/data"]
volumes:
  data:
