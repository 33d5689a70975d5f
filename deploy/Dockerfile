# Images for deploy/compose.yaml: static binaries on scratch. `cargo xtask compose` prepares the context and builds
# them. To build manually:
#   docker build --target node -f deploy/Dockerfile target/compose/context
FROM scratch AS etcd
COPY etcd/ /
ENTRYPOINT ["/usr/bin/etcd"]

FROM scratch AS registry
COPY registry/ /
ENTRYPOINT ["/usr/bin/docker-registry", "serve", "/config.yml"]

FROM scratch AS apiserver
COPY apiserver/ /
ENTRYPOINT ["/minipod-apiserver"]

FROM scratch AS scheduler
COPY scheduler/ /
ENTRYPOINT ["/minipod-scheduler"]

# The node agent, pod supervisor (shim) and pause binaries, plus nft and its libraries for masquerading.
FROM scratch AS node
COPY node/ /
ENTRYPOINT ["/usr/bin/minipod-nodeagent"]
