# Isolates one side of the benchmark (minipod or Kubernetes), then runs the arguments. machine.rs starts this script
# as the first process of new namespaces, with private mounts. Never run it in any other way.

# The side finds no socket and no data of the real machine, and its own files vanish with the namespaces.
for dir in /run /var/log /var/lib; do
    mount --no-mtab -t tmpfs -o mode=755 tmpfs "$dir"
done

# The kubelet writes these settings unless they have these values. No namespace separates them from the real machine.
mkdir /run/whole-cluster
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    path=${setting%=*}
    file=/run/whole-cluster/${path##*/}
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/$path"
done

# The old /sys lists the links of the real machine.
mkdir /run/whole-cluster/sys
mount -t sysfs sysfs /run/whole-cluster/sys
for dir in class/net devices/virtual/net; do
    mount --bind "/run/whole-cluster/sys/$dir" "/sys/$dir"
done

# A new mount of a hierarchy shows only the side's own cgroup, as its root.
grep -E '^[^ ]+ [^ ]+ cgroup2? ' /proc/self/mounts >/run/whole-cluster/hierarchies
while read -r _ point type options _; do
    umount "$point"
    mount -t "$type" -o "$options" "$type" "$point"
    mkdir "$point/daemons" "$point/kubelet-root"
    echo $$ >"$point/daemons/cgroup.procs"
    # In version 2, only a cgroup without processes can pass its controllers on.
    if [ "$type" = cgroup2 ]; then
        read -r controllers <"$point/cgroup.controllers" || true
        for controller in $controllers; do
            echo "+$controller" >"$point/cgroup.subtree_control"
        done
    fi
done </run/whole-cluster/hierarchies

# Both sides need shared mounts. These are shared only within this machine.
mount --make-rshared /
echo node >/proc/sys/kernel/hostname
# There is no link and no route to the outside.
ip link set lo up
touch /run/whole-cluster/ready

# The shell stays PID 1 and reaps orphans. When it exits, the kernel kills all other processes.
"$@"
exit
