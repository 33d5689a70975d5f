# Override for deploy/compose.yaml: the API servers share an external etcd. It requires the client certificates that
# `cargo xtask compose up` copies into the certs volume.

x-client: &client
  MINIPOD_STORE: etcd://etcd:2379
  MINIPOD_DATA_DIR: /data
  MINIPOD_LISTEN: "off"
  MINIPOD_CA_CERT: /certs/cluster/ca.pem
  MINIPOD_CA_KEY: /certs/cluster/ca-key.pem
  MINIPOD_SECRETS_KEY: /certs/cluster/secrets.key
  MINIPOD_TOKEN_KEY: /certs/cluster/tokens.key
  MINIPOD_ETCD_CAFILE: /certs/ca.pem

services:
  etcd:
    image: minipod.local/compose/etcd
    entrypoint: [/usr/bin/etcd]
    container_name: minipod-etcd
    restart: unless-stopped
    command:
      - --data-dir=/data
      - --listen-client-urls=https://0.0.0.0:2379
      - --advertise-client-urls=https://etcd:2379
      - --cert-file=/certs/etcd.pem
      - --key-file=/certs/etcd-key.pem
      - --trusted-ca-file=/certs/ca.pem
      - --client-cert-auth
    volumes: ["etcd:/data", "certs:/certs:ro"]

  # API servers forward node requests to each other at MINIPOD_ADVERTISE. /data stores rotated keys.
  api-1:
    depends_on: [etcd]
    environment:
      <<: *client
      MINIPOD_ADVERTISE: api-1:6443
      MINIPOD_ETCD_CERTFILE: /certs/api-1.pem
      MINIPOD_ETCD_KEYFILE: /certs/api-1-key.pem
    volumes: ["keys-1:/data", "certs:/certs:ro"]
  api-2:
    depends_on: [etcd]
    environment:
      <<: *client
      MINIPOD_ADVERTISE: api-2:6443
      MINIPOD_ETCD_CERTFILE: /certs/api-2.pem
      MINIPOD_ETCD_KEYFILE: /certs/api-2-key.pem
    volumes: ["keys-2:/data", "certs:/certs:ro"]
  api-3:
    depends_on: [etcd]
    environment:
      <<: *client
      MINIPOD_ADVERTISE: api-3:6443
      MINIPOD_ETCD_CERTFILE: /certs/api-3.pem
      MINIPOD_ETCD_KEYFILE: /certs/api-3-key.pem
    volumes: ["keys-3:/data", "certs:/certs:ro"]

volumes:
  etcd:
  keys-1:
  keys-2:
  keys-3:
