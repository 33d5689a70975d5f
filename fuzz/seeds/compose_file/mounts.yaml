services:
  volumes:
    image: nginx
    volumes:
      - data:/replaced
      - data:/replaced/:ro,nocopy
      - /anonymous
  binds:
    image: nginx
    volumes:
      - ./site/../html:/srv:z
      - ~/keys:/keys:readonly
      - type: bind
        source: /etc/localtime
        target: /etc/localtime
        read_only: true
  memory:
    image: nginx
    tmpfs: /run:size=1m,mode=1777,noexec
    shm_size: 1.5gb
    devices:
      - /dev/snd:rw
volumes:
  data:
    external:
      name: older
    x-minipod:
      size: 5Gi
  unused:
