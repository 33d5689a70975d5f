# The image of the web front end, the back end and the worker. busybox runs the healthchecks.
FROM debian:12-slim
RUN apt-get update && apt-get install --yes --no-install-recommends \
    busybox protobuf-compiler python3-grpcio python3-gunicorn python3-psycopg2
RUN install -d -o nobody /uploads
WORKDIR /app
COPY . /app
RUN protoc --python_out=. filebox.proto
USER 65534:65534
CMD ["python3", "backend.py"]
