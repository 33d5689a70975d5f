# Additions for three machines: three pods, a name with HTTPS, and a backup every night.
services:
  web:
    deploy: {replicas: 3}
    x-minipod: {host: visits.internal}
x-minipod:
  backup: {destination: nas, schedule: "0 3 * * *", keep_daily: 7}
