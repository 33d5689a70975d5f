//! Container settings that Docker has and a pod's spec lacks or restricts: devices, resource limits and sysctls.

/// Pod annotation prefix, followed by a container name. The value is a JSON list of mount paths. The container may open
/// the [shareable devices](is_shareable_device) of the hostPath volumes that it mounts there, without being privileged.
pub const DEVICES_ANNOTATION_PREFIX: &str = "devices.minipod.dev/";

/// Pod annotation prefix, followed by a container name. The value is a JSON map from names in [`ULIMITS`] to
/// `[soft, hard]`. A negative limit means unlimited.
pub const ULIMITS_ANNOTATION_PREFIX: &str = "ulimits.minipod.dev/";

/// The resource limits that a pod can set. The others would let it take CPU time or kernel memory from other pods.
pub const ULIMITS: [&str; 8] = ["as", "core", "cpu", "data", "fsize", "memlock", "nofile", "stack"];

/// A node declares one feature for each pattern of its agent's `--allowed-unsafe-sysctls`: this prefix and the pattern.
pub const SYSCTL_FEATURE_PREFIX: &str = "AllowedSysctl/";

/// The safe sysctls, as in Kubernetes. Each has a separate value in each namespace, does not affect other pods, and
/// does not raise any limit of the pod.
pub const SAFE_SYSCTLS: [&str; 12] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
];

/// The beginnings of the paths of devices for tunnels, user file systems, virtual machines, graphics, accelerators,
/// sound, video and serial lines. None of them exposes the node's disks, memory or console.
const SHAREABLE_DEVICES: [&str; 15] = [
    "/dev/accel",
    "/dev/apex_",
    "/dev/dri",
    "/dev/dvb",
    "/dev/fuse",
    "/dev/hailo",
    "/dev/kfd",
    "/dev/kvm",
    "/dev/net/tun",
    "/dev/serial/",
    "/dev/snd",
    "/dev/ttyACM",
    "/dev/ttyUSB",
    "/dev/vchiq",
    "/dev/video",
];

/// Whether an unprivileged container may get the device, or the directory of devices, at this path of the node.
#[must_use]
pub fn is_shareable_device(path: &str) -> bool {
    !path.contains("..") && SHAREABLE_DEVICES.iter().any(|start| path.starts_with(start))
}

/// Whether a sysctl, written with dots, configures only the interfaces and the routing of a network namespace. Nodes
/// allow these for a pod with its own network and the capability NET_ADMIN, which controls both anyway.
#[must_use]
pub fn is_interface_sysctl(name: &str) -> bool {
    name == "net.ipv4.ip_forward" || name.starts_with("net.ipv4.conf.") || name.starts_with("net.ipv6.conf.")
}

/// Whether a pattern of `--allowed-unsafe-sysctls` covers a sysctl. Both are written with dots.
#[must_use]
pub fn sysctl_matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
}
