# The scenarios of `cargo xtask vm-test --docker`.

# Nodes in containers of Debian's Docker, which has systemd create their cgroups.
node() {
    sh /root/node.sh
}

# The same in a job container of .github/workflows/test.yml. The Docker in there has no systemd, and creates its cgroups
# at the top of the machine's hierarchy.
job() {
    tar --create --directory=/ --no-recursion bin sbin lib lib64 tmp root run var var/run | docker import - job >/dev/null
    docker run --rm --privileged --cgroupns=host --env=PATH --env=BINARIES --env=CARGO_TARGET_DIR \
        --volume=/usr:/usr:ro --volume=/etc/alternatives:/etc/alternatives:ro --volume=/etc/passwd:/etc/passwd:ro \
        --volume=/root/node.sh:/node.sh:ro --volume="$CARGO_TARGET_DIR:$CARGO_TARGET_DIR:ro" \
        --volume="$BINARIES:$BINARIES:ro" --volume=/tmp --volume=/var/lib/docker job tini -- sh -ec '
            dockerd >/tmp/dockerd.log 2>&1 &
            for _ in $(seq 60); do docker version >/dev/null 2>&1 && break; sleep 1; done
            docker info --format "==> the job has Docker with the driver {{.CgroupDriver}}" || cat /tmp/dockerd.log
            sh /node.sh' && rmdir /sys/fs/cgroup/docker
}

demo() {
    xtask demo --fast
}

compose() {
    xtask compose test
}

