# The compose project in the samples of format version 4 and later. Its Deployment has guarded rollouts.
name: blog
services:
  app:
    image: minipod.local/app:stable
    command: [sleep, "100000"]
    environment: {PASSWORD: "${PASSWORD}"}
    volumes: ["data:/data", "./uploads:/uploads", "/run/busybox:/bin/busybox"]
    ports: ["8080:80"]
    x-minipod: {node: sample}
volumes:
  data:
