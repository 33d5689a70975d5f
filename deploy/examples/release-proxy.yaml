# Injects an nginx proxy into the running pods of release-collector.yaml, then updates it with no failed requests or
# restarts. Run this from a checkout, where `cargo xtask images` builds the image from Debian's nginx.
#
#   minictl image load target/images/nginx.oci.tar
#   minictl -n blog apply -f deploy/examples/release-proxy.yaml
#   minictl -n blog rollout status sidecar/proxy
#   minictl -n blog patch service blog -p '{"spec":{"ports":[{"port":80,"targetPort":8000}]}}'
#   minictl -n blog patch sidecar proxy -p '{"spec":{"files":{"/etc/nginx/version.conf":"set $version 2;"}}}'
#   minictl -n blog rollout status sidecar/proxy
#   minictl -n blog logs visitor -c app --tail=3
apiVersion: minipod.dev/v1
kind: Sidecar
metadata: {name: proxy}
spec:
  selector:
    matchLabels: {app: blog}
  attach: Running
  # The old version stops once the new one is ready.
  handover: Overlap
  rollout: {steps: [1, 100%], pauseSeconds: 1}
  container:
    name: proxy
    image: minipod.local/nginx
    imagePullPolicy: IfNotPresent
    ports: [{containerPort: 8000}]
    # On SIGQUIT, nginx finishes serving accepted connections. On SIGTERM, it drops them.
    lifecycle: {stopSignal: SIGQUIT}
  files:
    /etc/nginx/version.conf: set $version 1;
    /etc/nginx/nginx.conf: |
      events {}
      http {
        access_log off;
        upstream app {
          server 127.0.0.1:8080;
          keepalive 16;
        }
        server {
          # Both versions listen on this port during a release.
          listen 8000 reuseport;
          include version.conf;
          location / {
            proxy_pass http://app;
            proxy_http_version 1.1;
            proxy_set_header Connection "";
            sub_filter "no proxy" "proxy version $version";
          }
        }
      }
