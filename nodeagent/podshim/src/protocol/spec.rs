//! Specs of a sandbox and of a container, with its mounts, limits and privileges.
//!
//! The node agent sends them to the pod's *supervisor*, which starts the processes. The *sandbox* is the set of
//! namespaces that a pod's containers share, and the *infra container* is the idle process that holds them. A *run* is
//! one execution of a container.

use prost::Message;

use super::devices::{Device, Hook};

/// Describes a pod's sandbox: the infra container and the namespaces that it holds.
#[derive(Clone, PartialEq, Message)]
pub struct SandboxSpec {
    /// The sandbox number, starting at 1.
    #[prost(uint32, tag = "1")]
    pub attempt: u32,
    /// The host name.
    #[prost(string, tag = "2")]
    pub hostname: String,
    /// Whether to use the node's network and UTS namespaces instead of new ones.
    #[prost(bool, tag = "3")]
    pub host_network: bool,
    /// Whether to use the node's IPC namespace instead of a new one.
    #[prost(bool, tag = "4")]
    pub host_ipc: bool,
    /// Whether all containers use the node's PID namespace.
    #[prost(bool, tag = "5")]
    pub host_pid: bool,
    /// Whether all containers share one PID namespace, whose first process is the infra container.
    #[prost(bool, tag = "6")]
    pub share_pid: bool,
    /// Sysctls to set in the sandbox's namespaces.
    #[prost(message, repeated, tag = "7")]
    pub sysctls: Vec<Sysctl>,
    /// Limits of the whole pod.
    #[prost(message, optional, tag = "8")]
    pub limits: Option<Limits>,
    /// The infra container's OOM score adjustment. If the node forbids a lower value, the process keeps the value that
    /// it has inherited.
    #[prost(sint32, tag = "9")]
    pub oom_score_adj: i32,
    /// The ID range of a new user namespace, to which all other namespaces of the sandbox belong. If absent, the pod
    /// uses the node's user namespace.
    #[prost(message, optional, tag = "10")]
    pub users: Option<IdRange>,
    /// Mount options of the tmpfs that the containers share through [`MountKind::SharedMemory`], such as
    /// `size=65536k,mode=1777`. If empty, the sandbox has no shared memory.
    #[prost(string, tag = "11")]
    pub shared_memory: String,
    /// Whether the sandbox is terminated at the pod's [`crate::deadline::Deadline`], the fencing deadline by which a
    /// pod on a cut-off node must stop so that it can fail over.
    #[prost(bool, tag = "30")]
    pub has_deadline: bool,
}

/// A range of host UIDs and GIDs that a user namespace maps to 0, 1, 2 and so on.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Message)]
pub struct IdRange {
    /// The host ID that maps to ID 0 in the namespace.
    #[prost(uint32, tag = "1")]
    pub first: u32,
    /// The number of ids.
    #[prost(uint32, tag = "2")]
    pub count: u32,
}

impl IdRange {
    /// Maps an ID in the namespace to the host ID. `None` if it is out of range.
    #[must_use]
    pub fn outside(&self, id: u32) -> Option<u32> {
        if id < self.count { self.first.checked_add(id) } else { None }
    }

    /// Maps a host ID to the ID in the namespace. `None` if it is out of range.
    #[must_use]
    pub fn inside(&self, id: u32) -> Option<u32> {
        id.checked_sub(self.first).filter(|id| *id < self.count)
    }
}

/// A kernel parameter.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Sysctl {
    /// The name, with dots, such as `net.ipv4.ip_forward`.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The value, as it is written to the parameter's file.
    #[prost(string, tag = "2")]
    pub value: String,
}

/// Limits of a cgroup, as plain numbers for both cgroup versions. Absent values are not set.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Limits {
    /// The CPU weight in cgroup v1 (`cpu.shares`).
    #[prost(uint64, optional, tag = "1")]
    pub cpu_shares: Option<u64>,
    /// The CPU weight in cgroup v2 (`cpu.weight`).
    #[prost(uint64, optional, tag = "2")]
    pub cpu_weight: Option<u64>,
    /// CPU time per period, in microseconds.
    #[prost(uint64, optional, tag = "3")]
    pub cpu_quota_us: Option<u64>,
    /// The period in microseconds. 0 means 100,000.
    #[prost(uint64, tag = "4")]
    pub cpu_period_us: u64,
    /// Hard memory limit.
    #[prost(uint64, optional, tag = "5")]
    pub memory_limit_bytes: Option<u64>,
    /// The maximum number of processes and threads.
    #[prost(uint64, optional, tag = "6")]
    pub pids_limit: Option<u64>,
    /// The value of `cpuset.cpus`. If empty, the parent cgroup's value applies.
    #[prost(string, tag = "7")]
    pub cpuset_cpus: String,
    /// The value of `cpuset.mems`. If empty, the parent cgroup's value applies.
    #[prost(string, tag = "8")]
    pub cpuset_mems: String,
    /// Cgroup v2: whether the OOM killer kills all processes of the cgroup instead of only one.
    #[prost(bool, tag = "9")]
    pub oom_group: bool,
}

/// Describes one run of a container.
#[derive(Clone, PartialEq, Message)]
pub struct ContainerSpec {
    /// The container's name, unique within the pod. It must be a DNS label, because it is part of a cgroup's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The run number: 0, 1, 2 and so on during the pod's lifetime.
    #[prost(uint32, tag = "2")]
    pub attempt: u32,
    /// The command and its arguments. If the command contains no slash, it is searched for in the environment's PATH.
    #[prost(string, repeated, tag = "3")]
    pub argv: Vec<String>,
    /// The environment, as `NAME=value`.
    #[prost(string, repeated, tag = "4")]
    pub env: Vec<String>,
    /// The working directory, an absolute path. It is created if it is missing. If empty, it is `/`.
    #[prost(string, tag = "5")]
    pub cwd: String,
    /// The user and groups of the process.
    #[prost(message, optional, tag = "6")]
    pub user: Option<User>,
    /// The capabilities of the process. If absent, it has none.
    #[prost(message, optional, tag = "7")]
    pub capabilities: Option<Capabilities>,
    /// Whether to set PR_SET_NO_NEW_PRIVS, so that no later exec can give the process more privileges.
    #[prost(bool, tag = "8")]
    pub no_new_privs: bool,
    /// Resource limits of the process.
    #[prost(message, repeated, tag = "9")]
    pub rlimits: Vec<Rlimit>,
    /// The OOM score adjustment. If the node forbids a lower value, the response has a warning.
    #[prost(sint32, tag = "10")]
    pub oom_score_adj: i32,
    /// The root file system.
    #[prost(message, optional, tag = "11")]
    pub root: Option<Rootfs>,
    /// The mounts, in this order. Each target is below the root.
    #[prost(message, repeated, tag = "12")]
    pub mounts: Vec<Mount>,
    /// Paths to hide if they exist. Directories are covered by an empty read-only directory, and files by `/dev/null`.
    #[prost(string, repeated, tag = "13")]
    pub masked_paths: Vec<String>,
    /// Paths to make read-only if they exist.
    #[prost(string, repeated, tag = "14")]
    pub readonly_paths: Vec<String>,
    /// The log of the container's output. If absent, the output is discarded.
    #[prost(message, optional, tag = "15")]
    pub log: Option<LogSpec>,
    /// Limits of the container.
    #[prost(message, optional, tag = "16")]
    pub limits: Option<Limits>,
    /// A seccomp filter in classic BPF, as an array of the kernel's `struct sock_filter`. If empty, there is no filter.
    #[prost(bytes = "vec", tag = "17")]
    pub seccomp_filter: Vec<u8>,
    /// Whether stdin is an open pipe instead of `/dev/null`. [`super::RequestKind::Attach`] writes to it.
    #[prost(bool, tag = "18")]
    pub stdin: bool,
    /// If set, all three streams are a terminal of this initial size instead of pipes. The log then contains only
    /// stdout.
    #[prost(message, optional, tag = "19")]
    pub terminal: Option<Window>,
    /// Whether stdin is closed when the first attached user disconnects.
    #[prost(bool, tag = "20")]
    pub stdin_once: bool,
    /// The name of a running container whose PID namespace this container joins. If empty, this container gets a new
    /// PID namespace. The field has no effect if all containers share a PID namespace.
    #[prost(string, tag = "21")]
    pub pid_of: String,
    /// The AppArmor profile of all processes in the container. If empty, they inherit the supervisor's profile.
    #[prost(string, tag = "22")]
    pub apparmor_profile: String,
    /// Directories of the root that stay writable even with [`Rootfs::readonly`]. They are created if they are missing,
    /// and are mounted before `mounts`.
    #[prost(string, repeated, tag = "23")]
    pub volumes: Vec<String>,
    /// Host devices, which are mounted after `mounts`.
    #[prost(message, repeated, tag = "24")]
    pub devices: Vec<Device>,
    /// Hooks that run in this order after all mounts, while the root is still writable.
    #[prost(message, repeated, tag = "25")]
    pub hooks: Vec<Hook>,
    /// Whether `HOME` in `env` comes from the user's entry in /etc/passwd, and not from the image or the pod.
    #[prost(bool, tag = "40")]
    pub has_default_home: bool,
    /// Whether the first attached user loses no output: the container blocks while that user is slow, and its exit is
    /// reported only after the user has disconnected. It needs `stdin_once`, and delays the logs of the whole pod.
    #[prost(bool, tag = "41")]
    pub waits_for_reader: bool,
}

/// The numeric user and groups of a process.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct User {
    /// User id.
    #[prost(uint32, tag = "1")]
    pub uid: u32,
    /// Primary group id.
    #[prost(uint32, tag = "2")]
    pub gid: u32,
    /// Supplementary group ids.
    #[prost(uint32, repeated, tag = "3")]
    pub groups: Vec<u32>,
}

/// Capability sets as bit masks. Bit n stands for capability n of linux/capability.h.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Capabilities {
    /// Capabilities that the process and its children can ever have.
    #[prost(uint64, tag = "1")]
    pub bounding: u64,
    /// Capabilities that the process may make effective.
    #[prost(uint64, tag = "2")]
    pub permitted: u64,
    /// Capabilities that are effective at the start.
    #[prost(uint64, tag = "3")]
    pub effective: u64,
    /// Capabilities that remain when the process executes a file with inheritable capabilities.
    #[prost(uint64, tag = "4")]
    pub inheritable: u64,
    /// Capabilities that remain at every exec. They must also be permitted and inheritable.
    #[prost(uint64, tag = "5")]
    pub ambient: u64,
}

/// A resource limit.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Rlimit {
    /// The `RLIMIT_*` number.
    #[prost(uint32, tag = "1")]
    pub resource: u32,
    /// The soft limit. `u64::MAX` means unlimited.
    #[prost(uint64, tag = "2")]
    pub soft: u64,
    /// The hard limit. `u64::MAX` means unlimited. If the node does not permit the value, the node's own limit applies.
    #[prost(uint64, tag = "3")]
    pub hard: u64,
}

/// The root file system: an overlay of several directories, or a single directory.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Rootfs {
    /// Read-only layers, the topmost first. If there is exactly one and no `upper`, this directory itself becomes the
    /// root.
    #[prost(string, repeated, tag = "1")]
    pub lowers: Vec<String>,
    /// The writable layer. The directory must exist.
    #[prost(string, tag = "2")]
    pub upper: String,
    /// The work directory of overlayfs, on the same file system as `upper`. It must exist.
    #[prost(string, tag = "3")]
    pub work: String,
    /// The directory on which the root is mounted before the container enters it. It must exist.
    #[prost(string, tag = "4")]
    pub target: String,
    /// Whether the container may write only to its mounts.
    #[prost(bool, tag = "5")]
    pub readonly: bool,
    /// Whether device files in the root can be opened.
    #[prost(bool, tag = "6")]
    pub devices: bool,
}

/// The kinds of mounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum MountKind {
    /// A bind mount of the host file or directory `source`.
    Bind = 0,
    /// A tmpfs with `options` such as `size=65536k,mode=1777`.
    Tmpfs = 1,
    /// The procfs of the container's PID namespace.
    Proc = 2,
    /// The sysfs of the container's network namespace.
    Sysfs = 3,
    /// The POSIX message queues of the sandbox's IPC namespace.
    Mqueue = 4,
    /// The container's cgroups.
    Cgroup = 5,
    /// A new /dev with null, zero, full, random, urandom, tty, pts with ptmx, and the usual symbolic links.
    Dev = 6,
    /// The sandbox's [`SandboxSpec::shared_memory`].
    SharedMemory = 7,
}

/// Mount propagation: whether a bind mount shows mounts that are later created below its source or target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Propagation {
    /// Neither the node nor the container sees the other's new mounts.
    None = 0,
    /// The container sees new mounts on the node.
    HostToContainer = 1,
    /// Both see each other's new mounts.
    Bidirectional = 2,
}

/// A mount of a container.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Mount {
    /// The kind of the mount.
    #[prost(enumeration = "MountKind", tag = "1")]
    pub kind: i32,
    /// For binds: the path on the node, which must be absolute.
    #[prost(string, tag = "2")]
    pub source: String,
    /// The absolute path in the container. It is created if it is missing. Symbolic links are resolved within the
    /// container's root.
    #[prost(string, tag = "3")]
    pub target: String,
    /// Whether the mount is read-only.
    #[prost(bool, tag = "4")]
    pub readonly: bool,
    /// For binds: whether to include all mounts below `source`. `readonly` then applies to them too, unless
    /// `shallow_readonly` is set.
    #[prost(bool, tag = "5")]
    pub recursive: bool,
    /// Whether to ignore set-user-id bits and file capabilities.
    #[prost(bool, tag = "6")]
    pub nosuid: bool,
    /// Whether to forbid opening device files. The supervisor ignores this field: only `devices` decides.
    #[prost(bool, tag = "7")]
    pub nodev: bool,
    /// Whether to forbid executing files.
    #[prost(bool, tag = "8")]
    pub noexec: bool,
    /// Options of the file system, separated by commas, such as `size=…` and `mode=…`.
    #[prost(string, tag = "9")]
    pub options: String,
    /// For binds: see [`Propagation`].
    #[prost(enumeration = "Propagation", tag = "10")]
    pub propagation: i32,
    /// For binds: a path below the directory `source`, to mount only this part; if empty, all of `source`. Missing
    /// directories are created with the mode of `source`. Symbolic links may not escape `source`.
    #[prost(string, tag = "11")]
    pub sub_path: String,
    /// For recursive binds: whether `readonly` applies only to the mount itself and not to those below it.
    #[prost(bool, tag = "12")]
    pub shallow_readonly: bool,
    /// For binds and tmpfs: whether device files can be opened. For [`MountKind::Dev`]: whether it has all host
    /// devices.
    #[prost(bool, tag = "13")]
    pub devices: bool,
    /// For binds in a pod with a user namespace. True: the owners on disk are the pod's IDs (0 is the pod's root), and
    /// an idmapped mount translates them. False: the owners on disk are host IDs.
    #[prost(bool, tag = "14")]
    pub idmapped: bool,
}

/// A container's log file in the format of Kubernetes' Container Runtime Interface (CRI).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LogSpec {
    /// The path. The directory must exist. Rotated files are called `path.1` (the newest), `path.2` and so on.
    #[prost(string, tag = "1")]
    pub path: String,
    /// The size at which the file is rotated. 0 means never.
    #[prost(uint64, tag = "2")]
    pub max_bytes: u64,
    /// The number of files to keep, including the current one. At least 1.
    #[prost(uint32, tag = "3")]
    pub max_files: u32,
}

/// The size of a terminal in characters. The kernel stores 16 bits of each number.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Window {
    /// The number of rows.
    #[prost(uint32, tag = "1")]
    pub rows: u32,
    /// The number of columns.
    #[prost(uint32, tag = "2")]
    pub columns: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_map_in_both_directions() {
        let range = IdRange { first: 1 << 20, count: 65_536 };
        for (inside, outside) in [(0, 1 << 20), (1000, (1 << 20) + 1000), (65_535, (1 << 20) + 65_535)] {
            assert_eq!((range.outside(inside), range.inside(outside)), (Some(outside), Some(inside)));
        }
        assert_eq!((range.outside(65_536), range.inside(0), range.inside((1 << 20) + 65_536)), (None, None, None));
        assert_eq!(IdRange { first: u32::MAX, count: 2 }.outside(1), None);
    }
}
