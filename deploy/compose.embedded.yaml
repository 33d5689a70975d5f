# Override for deploy/compose.yaml: each API server embeds a datastore replica. Replicas connect over TLS, using the
# certificates that `cargo xtask compose up` copies into the certs volume.

x-member: &member
  MINIPOD_STORE: embedded
  MINIPOD_DATA_DIR: /data
  MINIPOD_LISTEN: "off"
  MINIPOD_CA_CERT: /certs/cluster/ca.pem
  MINIPOD_CA_KEY: /certs/cluster/ca-key.pem
  MINIPOD_SECRETS_KEY: /certs/cluster/secrets.key
  MINIPOD_TOKEN_KEY: /certs/cluster/tokens.key
  MINIPOD_PEERS: api-1=https://api-1:7660,api-2=https://api-2:7660,api-3=https://api-3:7660
  MINIPOD_PEER_TRUSTED_CA_FILE: /certs/ca.pem

services:
  api-1:
    environment:
      <<: *member
      MINIPOD_NAME: api-1
      MINIPOD_ADVERTISE: api-1:6443
      MINIPOD_PEER_CERT_FILE: /certs/api-1.pem
      MINIPOD_PEER_KEY_FILE: /certs/api-1-key.pem
    volumes: ["store-1:/data", "certs:/certs:ro"]
  api-2:
    environment:
      <<: *member
      MINIPOD_NAME: api-2
      MINIPOD_ADVERTISE: api-2:6443
      MINIPOD_PEER_CERT_FILE: /certs/api-2.pem
      MINIPOD_PEER_KEY_FILE: /certs/api-2-key.pem
    volumes: ["store-2:/data", "certs:/certs:ro"]
  api-3:
    environment:
      <<: *member
      MINIPOD_NAME: api-3
      MINIPOD_ADVERTISE: api-3:6443
      MINIPOD_PEER_CERT_FILE: /certs/api-3.pem
      MINIPOD_PEER_KEY_FILE: /certs/api-3-key.pem
    volumes: ["store-3:/data", "certs:/certs:ro"]

volumes:
  store-1:
  store-2:
  store-3:
