# WordPress under Apache, with MariaDB. Both keep their data in named volumes.
services:
  app:
    image: ${REGISTRY}/app:1
    command: [sh, /config/start.sh]
    user: "65534:65534"
    restart: unless-stopped
    environment: {MYSQL_PWD: "${PASSWORD}", NOTE: "${NOTE}"}
    ports: ["8080:8080"]
    volumes: ["content:/data", "./config:/config:ro", "./config/wordpress.php:/etc/wordpress/config-default.php:ro"]
    healthcheck: {test: "wget -qO- http://127.0.0.1:8080/wp-content/healthy", interval: 2s, timeout: 5s, retries: 10}
    depends_on: {db: {condition: service_healthy}}
    deploy: {update_config: {monitor: 5s}}
    x-minipod: {update: {schedule: "* * * * *"}}
  db:
    image: ${REGISTRY}/db:1
    command: [sh, /start.sh]
    user: "65534:65534"
    restart: unless-stopped
    environment: {MYSQL_PWD: "${PASSWORD}"}
    volumes: ["database:/data", "./config/start-database.sh:/start.sh:ro"]
    healthcheck: {test: mariadb -h 127.0.0.1 -u wordpress -e 'SELECT 1', interval: 2s, timeout: 5s, start_period: 1m}
    deploy: {update_config: {monitor: 5s}}
volumes:
  content:
  database:
