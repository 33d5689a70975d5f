FROM debian:12-slim
RUN apt-get update && apt-get install --yes --no-install-recommends postgresql
RUN ln -s /usr/lib/postgresql/*/bin/* /usr/local/bin && install -d -o nobody /data
COPY . /db
USER 65534:65534
# After SIGTERM, PostgreSQL would wait until all clients have disconnected.
STOPSIGNAL SIGINT
CMD ["sh", "/db/start.sh"]
