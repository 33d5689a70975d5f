# A compose project in the samples of format version 5 and later. It has a record, a directory that is mounted in place,
# a service that has exited, and one that is stopped.
name: wiki
x-common: &common
  image: minipod.local/app:stable
  stop_grace_period: 1s
  volumes: ["./pages:/pages", "/run/busybox:/bin/busybox"]
services:
  seed:
    <<: *common
    command: [sh, -c, "echo run >>/pages/runs"]
  app:
    <<: *common
    command: [sleep, "100000"]
    restart: unless-stopped
    depends_on: [seed]
    ports: ["127.0.0.1:8081:80"]
  idle:
    <<: *common
    command: [sleep, "100000"]
    depends_on: [app]
