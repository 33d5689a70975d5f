# A cluster in containers: three API servers, two schedulers, five nodes, a registry. A second file chooses the store:
#
#   compose.embedded.yaml   the API servers carry the store together: any one may die
#   compose.etcd.yaml       an etcd, which all three share
#
#   cargo xtask compose up [--store embedded|etcd]     builds the images and starts it; prints how to reach it
#   cargo xtask compose test [--store embedded|etcd]   starts it, runs the helloworld example from outside, checks it on its node,
#                                                      kills what may die, takes it down
#   cargo xtask compose chaos [--minutes N] [--seed S]   starts it, breaks and heals it under load, checks it, takes it down
#   cargo xtask compose down                           takes it down, with what the nodes left in the host's cgroups
#
# All connections use TLS. `cargo xtask compose up` copies certificates into volumes, starts the API servers, and writes join
# tokens into node.env and scheduler.env of the directory MINIPOD_CERTS. After that, Compose works by hand too (Debian 12 calls
# it docker-compose):
#
#   MINIPOD_CERTS=$PWD/target/compose/certs docker compose -p minipod -f deploy/compose.yaml -f deploy/compose.embedded.yaml ps
#
# A node container is a machine of its own: agent, pods, their images and volumes live and die with it. It gets the
# capabilities that it needs by name and is not privileged.

x-servers: &servers --server=https://api-1:6443,https://api-2:6443,https://api-3:6443

x-apiserver: &apiserver
  image: minipod.local/compose/apiserver
  restart: unless-stopped

x-scheduler: &scheduler
  image: minipod.local/compose/scheduler
  depends_on: [api-1, api-2, api-3]
  restart: unless-stopped
  command: [*servers, "--kubeconfig=/data/scheduler.conf"]
  env_file: ["${MINIPOD_CERTS}/scheduler.env"]

x-node: &node
  image: minipod.local/compose/node
  depends_on: [api-1, api-2, api-3]
  restart: unless-stopped
  env_file: ["${MINIPOD_CERTS}/node.env"]
  init: true  # reaps what a killed podshim leaves: a PID namespace does not end while an unreaped process is in it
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

  # The nodes pull the images minipod.local/NAME from here. It has an authority of its own, which the nodes trust.
  registry:
    image: minipod.local/compose/registry
    container_name: minipod-registry
    restart: unless-stopped
    ports: ["127.0.0.1:${MINIPOD_PORT_REGISTRY:-7653}:443"]
    networks: {default: {aliases: [minipod.local]}}
    volumes: ["registry:/data"]

  # Two of them without an election: the binding transaction decides between them.
  scheduler-1:
    <<: *scheduler
    container_name: minipod-scheduler-1
    volumes: ["scheduler-1:/data"]
  scheduler-2:
    <<: *scheduler
    container_name: minipod-scheduler-2
    volumes: ["scheduler-2:/data"]

  # All nodes share one disk with whatever else is on the machine: its fill is no reason to end their pods or remove their images.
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
