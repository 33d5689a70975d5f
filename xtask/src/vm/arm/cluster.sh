# A cluster of one machine runs the example helloworld, a Service, seccomp and programs in containers.
prints "node board is ready" minictl init
prints board minictl get nodes --selector kubernetes.io/arch=arm64
for image in busybox toolbox; do
    prints "minipod.local/$image" minictl image load "/usr/share/minipod/images/$image.oci.tar"
done
prints created minictl apply -f /usr/share/minipod/examples/helloworld.yaml
prints created minictl apply -f - <<'END'
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: armhf, hostPath: {path: /mnt/armhf}}]
  containers:
  - name: app
    image: minipod.local/busybox
    imagePullPolicy: Never
    command: [sh, -c, "echo 'hello from a Service' >/tmp/index.html; exec httpd -f -p 8080 -h /tmp"]
    readinessProbe: {httpGet: {port: 8080}}
    volumeMounts: [{name: armhf, mountPath: /armhf}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
END
prints "" minictl wait pod/helloworld pod/web --for=condition=Ready --timeout=3m
soon "hello from api" sh -c "minictl logs helloworld -c log | grep 'compute: .* = [0-9]'"
soon "hello from a Service" minictl exec helloworld -c main -- timeout 5 wget -q -O - http://web
prints aarch64 minictl exec web -- uname -m

# The default profile of seccomp allows `stat` and 32-bit programs, and refuses new namespaces.
prints "Seccomp:	2" minictl exec web -- grep Seccomp: /proc/self/status
prints "regular file" minictl exec web -- stat -c %F /tmp/index.html
prints "regular file" minictl exec web -- /armhf/busybox stat -c %F /tmp/index.html
refuses "Operation not permitted" minictl exec web -- unshare --user true

# This kernel has cgroup version 2 and nft's own queue.
prints created minictl apply -f /usr/share/minipod/examples/sleep.yaml
prints "" minictl wait deployment/notes deployment/wiki --for=condition=Sleeping --timeout=3m
# The cgroup of the stopped pod may go away while cat reads.
prints "frozen 1" sh -c "cat /sys/fs/cgroup/*/*/cgroup.events | grep 'frozen 1'"
for app in notes wiki; do
    prints "$app" minictl exec helloworld -c main -- wget -q -O - "http://$app"
done
prints "" minictl delete -f /usr/share/minipod/examples/sleep.yaml
prints "" minictl check
prints "" minictl uninstall --yes --keep-programs

# The rows of nodeagent/testdata/conformance.txt, with the programs and images of the package.
mkdir -p "$(dirname "$agent_of_tests")"
ln -s /usr/bin/minipod-nodeagent "$agent_of_tests"
export MINIPOD_BIN_DIR=/usr/bin CARGO_TARGET_DIR=/usr/share/minipod
prints "3 passed" /mnt/node-tests conformance:: --test-threads=1
