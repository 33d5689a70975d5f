version: "3.8"
x-first: &first
  image: first
  user: first
x-second: &second
  image: second
  tty: true
x-minipod:
  email: me@shop.example
services:
  web:
    user: own
    <<: [*first, *second]
    logging:
      driver: local
    oom_kill_disable: false
    x-note: dropped
