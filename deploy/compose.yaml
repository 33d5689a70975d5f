# A cluster in containers: three API servers, two schedulers, five nodes and a registry. A second file selects the
# datastore:
#
#   compose.embedded.yaml   replicated across the API servers; tolerates one failure
#   compose.etcd.yaml       a shared etcd
#
#   cargo xtask compose up [--store embedded|etcd]       builds and starts the cluster, and prints how to connect
#   cargo xtask compose test [--store embedded|etcd]     runs and verifies helloworld, kills components, and tears down
#   cargo xtask compose chaos [--minutes N] [--seed S]   injects failures under load, checks recovery, and tears down
#   cargo xtask compose down                             removes the cluster and its leftover host cgroups
#
# All connections use TLS. `cargo xtask compose up` copies certificates into volumes, starts the API servers, and writes
# join tokens to node.env and scheduler.env in MINIPOD_CERTS. You can then run Compose directly (docker-compose on
# Debian 12):
#
#   MINIPOD_CERTS=$PWD/target/compose/certs docker compose -p minipod -f deploy/compose.yaml -f deploy/compose.embedded.yaml ps
#
# Each node container acts as a machine: its agent, pods, images and volumes share its lifetime. It runs unprivileged,
# with an explicit list of capabilities. It needs the host's /sys/fs/cgroup only for cgroup v1: with v2, the agent mounts
# the container's own cgroups there.

x-servers: &servers --server=https://api-1:6443,https://api-2:6443,https://api-3:6443

x-apiserver: &apiserver
  image: minipod.local/compose/apiserver
  entrypoint: [/minipod-apiserver]
  restart: unless-stopped

x-scheduler: &scheduler
  image: minipod.local/compose/scheduler
  entrypoint: [/minipod-scheduler]
  depends_on: [api-1, api-2, api-3]
  restart: unless-stopped
  command: [*servers, "--kubeconfig=/data/scheduler.conf"]
  env_file: ["${MINIPOD_CERTS}/scheduler.env"]

# The image has the node agent, pod supervisor (shim) and pause binaries, plus nft and its libraries.
x-node: &node
  image: minipod.local/compose/node
  entrypoint: [/usr/bin/minipod-nodeagent]
  depends_on: [api-1, api-2, api-3]
  restart: unless-stopped
  env_file: ["${MINIPOD_CERTS}/node.env"]
  init: true  # reaps a killed podshim's orphans: a PID namespace cannot be destroyed while it contains zombies
  cap_add:
    - SYS_ADMIN   # namespaces, mounts
    - NET_ADMIN   # veth, bridge, routes, nftables
    - SYS_PTRACE  # enter the namespaces of the pods' processes
    - SYS_CHROOT  # pivot into a container's root
    - MKNOD       # /dev of the containers
  security_opt:
    - seccomp:unconfined   # docker's filter refuses clone3 with namespaces, mount and pivot_root
    - apparmor:unconfined  # docker's profile refuses mount
  sysctls:
    net.ipv4.ip_forward: "1"  # /proc/sys is read-only inside
  tmpfs:
    - /run
    - /tmp
  stop_grace_period: 20s

services:
  api-1:
    <<: *apiserver
    container_name: minipod-api-1
    ports: ["127.0.0.1:${MINIPOD_PORT_1:-7650}:6443"]
  api-2:
    <<: *apiserver
    container_name: minipod-api-2
    ports: ["127.0.0.1:${MINIPOD_PORT_2:-7651}:6443"]
  api-3:
    <<: *apiserver
    container_name: minipod-api-3
    ports: ["127.0.0.1:${MINIPOD_PORT_3:-7652}:6443"]

  # Nodes pull minipod.local/NAME images from here. The registry has its own CA, which they trust.
  registry:
    image: minipod.local/compose/registry
    entrypoint: [/usr/bin/docker-registry, serve, /config.yml]
    container_name: minipod-registry
    restart: unless-stopped
    ports: ["127.0.0.1:${MINIPOD_PORT_REGISTRY:-7653}:443"]
    networks: {default: {aliases: [minipod.local]}}
    volumes: ["registry:/data"]

  # Two schedulers without leader election: the binding transaction resolves conflicts.
  scheduler-1:
    <<: *scheduler
    container_name: minipod-scheduler-1
    volumes: ["scheduler-1:/data"]
  scheduler-2:
    <<: *scheduler
    container_name: minipod-scheduler-2
    volumes: ["scheduler-2:/data"]

  # All nodes share the host's disk, so its usage must not trigger evictions or image garbage collection.
  node-1:
    <<: *node
    container_name: minipod-node-1
    hostname: node-1
    command: [*servers, "--name=node-1", "--cgroup-root=minipod-compose-1", "--allocatable=cpu=2,memory=1.25Gi,pods=110", "--eviction-hard=memory.available<50Mi", "--image-gc-high-threshold=100", "--kubelet-dirs=own"]
    volumes: ["node-1:/var/lib/minipod", "registry-ca:/etc/minipod/certs.d:ro", "/sys/fs/cgroup:/sys/fs/cgroup:rw"]
  node-2:
    <<: *node
    container_name: minipod-node-2
    hostname: node-2
    command: [*servers, "--name=node-2", "--cgroup-root=minipod-compose-2", "--allocatable=cpu=2,memory=2Gi,pods=110", "--eviction-hard=memory.available<50Mi", "--image-gc-high-threshold=100", "--kubelet-dirs=own"]
    volumes: ["node-2:/var/lib/minipod", "registry-ca:/etc/minipod/certs.d:ro", "/sys/fs/cgroup:/sys/fs/cgroup:rw"]
  node-3:
    <<: *node
    container_name: minipod-node-3
    hostname: node-3
    command: [*servers, "--name=node-3", "--cgroup-root=minipod-compose-3", "--allocatable=cpu=2,memory=1.25Gi,pods=110", "--eviction-hard=memory.available<50Mi", "--image-gc-high-threshold=100", "--kubelet-dirs=own"]
    volumes: ["node-3:/var/lib/minipod", "registry-ca:/etc/minipod/certs.d:ro", "/sys/fs/cgroup:/sys/fs/cgroup:rw"]
  node-4:
    <<: *node
    container_name: minipod-node-4
    hostname: node-4
    command: [*servers, "--name=node-4", "--cgroup-root=minipod-compose-4", "--allocatable=cpu=2,memory=1.25Gi,pods=110", "--eviction-hard=memory.available<50Mi", "--image-gc-high-threshold=100", "--kubelet-dirs=own"]
    volumes: ["node-4:/var/lib/minipod", "registry-ca:/etc/minipod/certs.d:ro", "/sys/fs/cgroup:/sys/fs/cgroup:rw"]
  node-5:
    <<: *node
    container_name: minipod-node-5
    hostname: node-5
    command: [*servers, "--name=node-5", "--cgroup-root=minipod-compose-5", "--allocatable=cpu=2,memory=1.25Gi,pods=110", "--eviction-hard=memory.available<50Mi", "--image-gc-high-threshold=100", "--kubelet-dirs=own"]
    volumes: ["node-5:/var/lib/minipod", "registry-ca:/etc/minipod/certs.d:ro", "/sys/fs/cgroup:/sys/fs/cgroup:rw"]

volumes:
  node-1:
  node-2:
  node-3:
  node-4:
  node-5:
  certs:
  registry:
  registry-ca:
  scheduler-1:
  scheduler-2:
