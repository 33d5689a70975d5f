services:
  db:
    image: postgres
    healthcheck:
      test: pg_isready || exit 1
      interval: 0s
      timeout: 5s
      retries: 3
    networks:
      back:
        aliases: [sql]
        ipv4_address: 10.0.0.2
  proxy:
    image: nginx
    healthcheck:
      test: [CMD, "true"]
      disable: true
    links:
      - db:database
    extra_hosts:
      other: ["[::1]", host-gateway]
  web:
    image: nginx
    network_mode: service:proxy
    depends_on:
      db:
        condition: service_healthy
networks:
  back:
    internal: true
    attachable: false
