# A project with a named volume, a mounted file, a secret value and a published port.
name: shop
x-common: &common
  image: minipod.local/busybox
  stop_grace_period: 1s
  deploy: {update_config: {monitor: 1s}}
services:
  db:
    <<: *common
    command: [sh, -c, "trap exit TERM; httpd -f -p 5000 -h /data & wait"]
    environment: {PASSWORD: "${SHOP_PASSWORD}"}
    volumes: ["data:/data"]
  migrate:
    image: minipod.local/busybox
    command: ["true"]
    environment: {PASSWORD: "${SHOP_PASSWORD}"}
  web:
    <<: *common
    command: [sh, -c, "trap exit TERM; httpd -f -p 80 -h /site & wait"]
    volumes: ["./index.html:/site/index.html"]
    ports: ["8080:80"]
    depends_on:
      db: {condition: service_started, restart: true}
      migrate: {condition: service_completed_successfully}
volumes:
  data:
