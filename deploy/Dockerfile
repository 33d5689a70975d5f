# An image for deploy/compose.yaml, which names its entry point: binaries on scratch. `cargo xtask compose` prepares a
# context for each image and builds it. To build one manually:
#   docker build -f deploy/Dockerfile target/compose/context/node
FROM scratch
COPY . /
