FROM debian:12-slim
RUN apt-get update && apt-get install --yes --no-install-recommends nginx
COPY . /proxy
USER 65534:65534
# After SIGTERM, nginx would drop the requests in progress.
STOPSIGNAL SIGQUIT
CMD ["nginx", "-e", "stderr", "-c", "/proxy/nginx.conf"]
