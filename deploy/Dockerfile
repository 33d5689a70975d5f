# The images of deploy/compose.yaml: static binaries on nothing. Built by `cargo xtask compose`, which lays out the
# context; by hand: docker build --target node -f deploy/Dockerfile target/compose/context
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

# The agent, its supervisor and pause, and nft with its libraries for masquerading.
FROM scratch AS node
COPY node/ /
ENTRYPOINT ["/usr/bin/minipod-nodeagent"]
