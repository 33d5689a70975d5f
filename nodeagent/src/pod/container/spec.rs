//! Builds the sandbox and container specs for the pod's supervisor (podshim), the process that runs its containers. A
//! spec depends only on the pod, the image, the caller's other inputs, and the files that `fileKeyRef` variables refer
//! to.
//!
//! The sandbox is the set of namespaces that the pod's containers share. An idle process, the infra container
//! (`pause`), keeps them alive. A run is one start of a container, and `attempt` is its number.

use std::path::PathBuf;

use minipod_nodeagent_seccomp::privileges::is_privileged;
use minipod_podshim::assignment::SHARED_MEMORY;
use minipod_podshim::protocol::{
    Capabilities, ContainerSpec, IdRange, Limits, LogSpec, Rlimit, Rootfs, SandboxSpec, Sysctl, User, Window,
};
use minipod_proto::Resource as _;
use minipod_proto::runtime::USER_ANNOTATION_PREFIX;
use minipod_proto::v1::{Container, Pod, PodSpec, SecurityContext};

use super::ConfigError;
use super::env::environment;
use super::memory::oom_score_adj;
use super::process::{arguments, capabilities, user};
use crate::image::{ImageConfig, ResolvedUser};
use crate::manifest::resources::Resources;
use crate::paths::{PodPaths, path_text};
use crate::pod_context::PodContext;
use crate::volumes::with_root_owner;

pub use super::process::stop_signal;

/// The infra container's `oom_score_adj`, as in Kubernetes. The kernel kills this container last.
const PAUSE_OOM_SCORE_ADJ: i32 = -998;
/// Paths that a container cannot read, because they reveal something about the node or can change it. moby, containerd
/// and CRI-O have the same list.
const MASKED_PATHS: [&str; 12] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];
/// Paths that a container can read but not change.
const READONLY_PATHS: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// The inputs for a container's spec.
#[derive(Debug, Clone)]
pub struct Input<'a> {
    /// The pod.
    pub pod: &'a Pod,
    /// The container.
    pub container: &'a Container,
    /// The image's configuration.
    pub image: &'a ImageConfig,
    /// The container's user, looked up in the image.
    pub image_user: &'a ResolvedUser,
    /// The directories of the image's layers, the topmost first.
    pub lowers: Vec<PathBuf>,
    /// The pod and node values that environment variables can refer to.
    pub pod_context: &'a PodContext,
    /// The pod's directories.
    pub paths: &'a PodPaths,
    /// The log file of this run.
    pub log: LogSpec,
    /// The number of this run.
    pub attempt: u32,
    /// The seccomp filter. Empty if the container has no filter.
    pub seccomp_filter: Vec<u8>,
    /// The name of the AppArmor profile. Empty if the container has no profile.
    pub apparmor_profile: String,
    /// The id range of the pod's user namespace. `None` if the pod runs in the host user namespace.
    pub users: Option<IdRange>,
    /// The source of the container's /dev/shm.
    pub memory: SharedMemory,
    /// The node's memory in bytes, for the OOM score.
    pub node_memory_bytes: u64,
    /// Soft and hard limit for open files. With `None`, the container inherits the supervisor's limits.
    pub open_files: Option<(u64, u64)>,
}

/// The user to look up in the image: the container's `runAsUser`, else the pod's, else the pod's annotation for the
/// container, else the image's own user.
#[must_use]
pub fn user_text(pod: &Pod, container: &Container, image: &ImageConfig) -> String {
    let own = container.security_context.as_ref().and_then(|context| context.run_as_user);
    let of_pod = || pod.spec().security_context.as_ref().and_then(|context| context.run_as_user);
    let annotated = pod.meta().annotations.get(&format!("{USER_ANNOTATION_PREFIX}{}", container.name));
    own.or_else(of_pod).map_or_else(|| annotated.unwrap_or(&image.user).clone(), |uid| uid.to_string())
}

/// The source of a pod's /dev/shm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SharedMemory {
    /// The sandbox has a tmpfs for it.
    Sandbox,
    /// The pod uses the node's IPC namespace, and therefore the node's /dev/shm.
    Node,
}

impl SharedMemory {
    /// The source for a pod.
    #[must_use]
    pub fn of(spec: &PodSpec) -> Self {
        if spec.host_ipc { Self::Node } else { Self::Sandbox }
    }
}

/// The spec of a pod's sandbox. `hostname` is the name that `uname -n` prints. `users` are the ids of the pod's user
/// namespace, if it has one. `pids_limit` limits the number of processes and threads.
#[must_use]
pub fn sandbox(
    pod: &Pod,
    hostname: &str,
    attempt: u32,
    (memory, users): (SharedMemory, Option<IdRange>),
    pids_limit: Option<u64>,
) -> SandboxSpec {
    let spec = pod.spec();
    let shared_memory = match memory {
        SharedMemory::Sandbox => with_root_owner(SHARED_MEMORY, users),
        SharedMemory::Node => String::new(),
    };

    let own = spec.security_context.iter().flat_map(|context| &context.sysctls);
    let own = own.map(|sysctl| Sysctl { name: sysctl.name.clone(), value: sysctl.value.clone() });
    SandboxSpec {
        attempt,
        hostname: hostname.to_owned(),
        host_network: spec.host_network,
        host_ipc: spec.host_ipc,
        host_pid: spec.host_pid,
        share_pid: spec.share_process_namespace.unwrap_or(false) && !spec.host_pid,
        // The pod's own sysctls come last, because the last value wins.
        sysctls: default_sysctls(spec).into_iter().chain(own).collect(),
        limits: Some(Limits { pids_limit, ..Resources::of_pod(spec).parent_limits() }),
        oom_score_adj: PAUSE_OOM_SCORE_ADJ,
        users,
        shared_memory,
        has_deadline: false,
    }
}

/// Sysctls that let all users of the pod listen on ports below 1024 and send pings, as in Docker and containerd 2. This
/// affects nobody else, because the pod has its own network. Capabilities would not help, because a process that is not
/// root does not get them.
fn default_sysctls(spec: &PodSpec) -> Vec<Sysctl> {
    let sysctl = |name: &str, value: &str| Sysctl { name: name.to_owned(), value: value.to_owned() };
    let ports = sysctl("net.ipv4.ip_unprivileged_port_start", "0");
    let pings = sysctl("net.ipv4.ping_group_range", "0 2147483647");
    match (spec.host_network, spec.has_own_users()) {
        (true, _) => Vec::new(),
        // No sysctl for pings: its range includes group ids that the pod's user namespace does not have.
        (false, true) => vec![ports],
        (false, false) => vec![ports, pings],
    }
}

/// The spec of one run of a container.
///
/// # Errors
/// When the agent cannot create the container as the manifest describes it.
pub fn container(input: &Input<'_>) -> Result<ContainerSpec, ConfigError> {
    let Input { pod, container, .. } = *input;
    let context = container.security_context.as_deref();
    let spec = pod.spec();
    check_supported(spec, context)?;
    let environment = environment(pod, container, &input.image.env, input.pod_context)?;
    let user = user(context, spec.security_context.as_ref(), input.image_user)?;
    check_ids_in_namespace(input.users, &user)?;

    let set = capabilities(context)?;
    let privileged = context.is_some_and(is_privileged);
    let unmasked = context.is_some_and(|context| context.proc_mount == "Unmasked");
    let unless_unmasked = |paths: &[&str]| -> Vec<String> {
        if privileged || unmasked { Vec::new() } else { paths.iter().map(|path| (*path).to_owned()).collect() }
    };

    let resources = Resources::of_cgroup(spec, container);
    let readonly_root = context.and_then(|context| context.read_only_root_filesystem).unwrap_or(false);
    let argv = arguments(container, input.image, &environment)?;
    let mounts = super::mounts::all(input, &environment, readonly_root)?;
    let mut env: Vec<String> = environment.all.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let has_default_home = !environment.all.iter().any(|(name, _)| name == "HOME");
    if has_default_home {
        env.push(format!("HOME={}", user.home));
    }

    Ok(ContainerSpec {
        name: container.name.clone(),
        attempt: input.attempt,
        argv,
        env,
        cwd: [&container.working_dir, &input.image.working_dir]
            .into_iter()
            .find(|dir| !dir.is_empty())
            // A relative working directory is resolved against `/`.
            .map(|dir| if dir.starts_with('/') { dir.clone() } else { format!("/{dir}") })
            .unwrap_or_default(),
        user: Some(User { uid: user.uid, gid: user.gid, groups: user.groups }),
        capabilities: Some(Capabilities {
            bounding: set,
            permitted: set,
            effective: set,
            // Empty, because a binary with file capabilities could regain inheritable ones (CVE-2022-24769).
            inheritable: 0,
            ambient: 0,
        }),
        // This is stricter than Kubernetes, where only an explicit `allowPrivilegeEscalation: false` sets
        // `no_new_privs`.
        no_new_privs: !context.and_then(|context| context.allow_privilege_escalation).unwrap_or(privileged),
        rlimits: input.open_files.map(open_files).into_iter().collect(),
        oom_score_adj: oom_score_adj(spec, &pod.status().qos_class, container, input.node_memory_bytes),
        root: Some(Rootfs { devices: privileged, ..root(input, readonly_root) }),
        volumes: super::mounts::image_volumes(input.image, &mounts),
        mounts,
        masked_paths: unless_unmasked(&MASKED_PATHS),
        readonly_paths: unless_unmasked(&READONLY_PATHS),
        log: Some(input.log.clone()),
        limits: Some(resources.limits()),
        seccomp_filter: input.seccomp_filter.clone(),
        stdin: container.stdin,
        // A client that attaches sets the terminal's size.
        terminal: container.tty.then(Window::default),
        stdin_once: container.stdin && container.stdin_once,
        pid_of: String::new(),
        apparmor_profile: input.apparmor_profile.clone(),
        devices: crate::volumes::external::devices(input.pod, input.container, input.paths),
        hooks: Vec::new(),
        has_default_home,
        waits_for_reader: exists_for_one_user(pod, container),
    })
}

/// Whether the whole pod is one command whose output a user reads, as with `minictl compose run`.
fn exists_for_one_user(pod: &Pod, container: &Container) -> bool {
    let spec = pod.spec();
    let is_alone = matches!(spec.containers.as_slice(), [only] if only.name == container.name);
    is_alone && container.stdin && container.stdin_once && spec.restart_policy == "Never"
}

/// Rejects fields that this agent does not support. The API server already rejects them. If such a field still arrives,
/// the start must fail instead of ignoring the field.
fn check_supported(spec: &PodSpec, context: Option<&SecurityContext>) -> Result<(), ConfigError> {
    let own_users = spec.has_own_users();
    let proc_mount = context.map_or("", |context| context.proc_mount.as_str());
    if !(matches!(proc_mount, "" | "Default") || proc_mount == "Unmasked" && own_users) {
        return Err(ConfigError::Unsupported("securityContext.procMount without hostUsers: false".to_owned()));
    }
    if own_users && spec.volumes.iter().any(|volume| volume.image.is_some()) {
        return Err(ConfigError::Unsupported("an image volume with hostUsers: false".to_owned()));
    }
    Ok(())
}

/// Checks that the pod's user namespace has the container's user and groups. No process in the namespace can have other
/// ids.
fn check_ids_in_namespace(users: Option<IdRange>, user: &ResolvedUser) -> Result<(), ConfigError> {
    let Some(users) = users else { return Ok(()) };
    let own = [("user", user.uid), ("group", user.gid)].into_iter();
    let mut all = own.chain(user.groups.iter().map(|group| ("supplementary group", *group)));
    match all.find(|(_, id)| users.outside(*id).is_none()) {
        Some((what, id)) => Err(ConfigError::IdOutsideUserNamespace { what, id, last: users.count - 1 }),
        None => Ok(()),
    }
}

fn root(input: &Input<'_>, readonly: bool) -> Rootfs {
    let own = input.paths.container(&input.container.name, input.attempt);
    Rootfs {
        lowers: input.lowers.iter().map(|lower| path_text(lower)).collect(),
        upper: path_text(&own.upper),
        work: path_text(&own.work),
        target: path_text(&own.root),
        readonly,
        devices: false,
    }
}

fn open_files((soft, hard): (u64, u64)) -> Rlimit {
    Rlimit { resource: libc::RLIMIT_NOFILE, soft, hard }
}

#[cfg(test)]
pub(super) mod tests {
    use std::path::Path;

    use minipod_proto::v1::{
        EmptyDirVolumeSource, ImageVolumeSource, PodSecurityContext, ResourceRequirements, Volume, VolumeMount,
    };

    use super::*;
    use crate::manifest::Uid;
    use crate::paths::Paths;

    fn resources(limits: &[(&str, &str)]) -> Option<ResourceRequirements> {
        let limits = limits.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        Some(ResourceRequirements { limits, ..ResourceRequirements::default() })
    }

    pub(in crate::pod::container) fn volume_mount(name: &str, path: &str, read_only: bool) -> VolumeMount {
        VolumeMount { name: name.into(), mount_path: path.into(), read_only, ..VolumeMount::default() }
    }

    fn pod() -> Pod {
        let container = Container {
            name: "web".into(),
            command: vec!["serve".into()],
            resources: resources(&[("memory", "64Mi"), ("cpu", "500m")]),
            ..Container::default()
        };

        let volume = |name: &str| Volume {
            name: name.into(),
            empty_dir: Some(EmptyDirVolumeSource::default()),
            ..Volume::default()
        };
        let spec =
            PodSpec { containers: vec![container], volumes: vec![volume("a"), volume("b")], ..PodSpec::default() };
        Pod { spec: Some(spec), ..Pod::default() }
    }

    pub(in crate::pod::container) fn made(change: impl FnOnce(&mut Pod)) -> Result<ContainerSpec, ConfigError> {
        let mut pod = pod();
        change(&mut pod);
        let own_users = pod.spec().has_own_users();
        let image = ImageConfig { working_dir: "/srv".into(), ..ImageConfig::default() };
        container(&Input {
            container: &pod.spec().containers[0],
            pod: &pod,
            image: &image,
            image_user: &ResolvedUser { uid: 0, gid: 0, groups: vec![], home: "/root".into() },
            lowers: vec!["/l/2".into(), "/l/1".into()],
            pod_context: &PodContext::default(),
            paths: &Paths::new(Path::new("/run/m"), Path::new("/var/m")).pod(&Uid("u".into())),
            log: LogSpec { path: "/var/m/logs/x/web/3.log".into(), ..LogSpec::default() },
            attempt: 3,
            seccomp_filter: Vec::new(),
            apparmor_profile: String::new(),
            users: own_users.then_some(IdRange { first: 1 << 20, count: 65_536 }),
            memory: SharedMemory::of(pod.spec()),
            node_memory_bytes: 1 << 30,
            open_files: None,
        })
    }

    pub(in crate::pod::container) fn own(pod: &mut Pod) -> &mut Container {
        &mut pod.spec_mut().containers[0]
    }

    pub(in crate::pod::container) fn context(pod: &mut Pod) -> &mut SecurityContext {
        own(pod).security_context.get_or_insert_default()
    }

    #[test]
    fn a_minimal_container_gets_the_usual_runtime_defaults() {
        let spec = made(|_| {}).expect("made");
        assert_eq!((spec.argv, spec.cwd, spec.attempt), (vec!["serve".to_owned()], "/srv".to_owned(), 3));
        assert!(spec.env.contains(&"HOME=/root".to_owned()) && spec.env.iter().any(|pair| pair.starts_with("PATH=")));

        let set = 0xa804_25fb;
        let wanted = Capabilities { bounding: set, permitted: set, effective: set, inheritable: 0, ambient: 0 };
        assert_eq!((spec.capabilities, spec.no_new_privs), (Some(wanted), true));
        assert_eq!(spec.oom_score_adj, -997, "limits alone make it Guaranteed");

        let limits = spec.limits.expect("limits");
        assert_eq!((limits.memory_limit_bytes, limits.cpu_quota_us), (Some(64 << 20), Some(50_000)));
        let root = spec.root.expect("root");
        assert_eq!((root.lowers, root.readonly), (vec!["/l/2".to_owned(), "/l/1".to_owned()], false));
        assert_eq!(root.upper, "/var/m/pods/u/containers/web/3/upper");
        assert_eq!(spec.log.expect("log").path, "/var/m/logs/x/web/3.log");
    }

    #[test]
    fn unsupported_fields_fail_the_start() {
        type Change = fn(&mut Pod);
        let table: [(Change, &str); 7] = [
            (|pod| context(pod).proc_mount = "Unmasked".into(), "procMount"),
            (
                |pod| {
                    pod.spec_mut().host_users = Some(false);
                    context(pod).run_as_user = Some(70_000);
                },
                "user 70000; a pod with hostUsers: false has the ids 0 to 65535",
            ),
            (
                |pod| {
                    pod.spec_mut().host_users = Some(false);
                    pod.spec_mut().security_context.get_or_insert_default().fs_group = Some(65_536);
                },
                "supplementary group 65536",
            ),
            (
                |pod| {
                    pod.spec_mut().host_users = Some(false);
                    pod.spec_mut().volumes[0].image = Some(ImageVolumeSource::default());
                },
                "image volume",
            ),
            (|pod| own(pod).volume_mounts = vec![volume_mount("c", "/c", false)], "volume \"c\""),
            (|pod| own(pod).command.clear(), "neither the manifest nor the image"),
            (|pod| context(pod).run_as_non_root = Some(true), "runAsNonRoot"),
        ];
        for (change, part) in table {
            let error = made(change).expect_err(part).to_string();
            assert!(error.contains(part), "{part}: {error}");
        }
    }

    #[test]
    fn proc_can_be_unmasked_in_a_user_namespace() {
        let spec = made(|pod| {
            pod.spec_mut().host_users = Some(false);
            context(pod).proc_mount = "Unmasked".into();
        });
        let spec = spec.expect("made");
        assert!(spec.masked_paths.is_empty() && spec.readonly_paths.is_empty() && spec.no_new_privs);

        let masked = made(|pod| pod.spec_mut().host_users = Some(false)).expect("made");
        assert_eq!(
            (masked.masked_paths.len(), masked.readonly_paths.len()),
            (MASKED_PATHS.len(), READONLY_PATHS.len())
        );

        let range = IdRange { first: 7 << 16, count: 65_536 };
        assert_eq!(sandbox(&pod(), "p", 1, (SharedMemory::Sandbox, Some(range)), None).users, Some(range));
    }

    #[test]
    fn a_pod_has_a_limit_only_if_all_its_containers_do() {
        let limit = |change: fn(&mut Pod)| {
            let mut pod = pod();
            change(&mut pod);
            sandbox(&pod, "p", 1, (SharedMemory::Sandbox, None), None).limits.expect("limits").memory_limit_bytes
        };
        assert_eq!(limit(|_| {}), Some(64 << 20));
        assert_eq!(limit(|pod| pod.spec_mut().containers.push(Container::default())), None);

        let with_init = |pod: &mut Pod| {
            let init = Container { resources: resources(&[("memory", "1Gi")]), ..Container::default() };
            pod.spec_mut().init_containers.push(init);
        };
        assert_eq!(limit(with_init), Some(1 << 30), "an init container may need more than the apps");
        assert_eq!(
            limit(|pod| pod.spec_mut().resources = resources(&[("memory", "2Gi")]).map(Box::new)),
            Some(2 << 30)
        );
    }

    #[test]
    fn namespaces_follow_the_pod() {
        let flags = |change: fn(&mut PodSpec)| {
            let mut pod = pod();
            change(pod.spec_mut());
            let spec = sandbox(&pod, "name", 2, (SharedMemory::of(pod.spec()), None), Some(7));
            (spec.host_network, spec.host_ipc, spec.host_pid, spec.share_pid)
        };
        assert_eq!(flags(|_| {}), (false, false, false, false));
        assert_eq!(flags(|spec| spec.share_process_namespace = Some(true)), (false, false, false, true));
        assert_eq!(flags(|spec| spec.host_network = true), (true, false, false, false));
        assert_eq!(flags(|spec| spec.host_pid = true), (false, false, true, false));
    }

    #[test]
    fn low_ports_and_ping_are_unprivileged_unless_the_pod_overrides_it() {
        let values = |change: fn(&mut PodSpec)| {
            let mut pod = pod();
            change(pod.spec_mut());
            let made = sandbox(&pod, "name", 1, (SharedMemory::Sandbox, None), None);
            made.sysctls.into_iter().map(|sysctl| sysctl.value).collect::<Vec<_>>()
        };
        assert_eq!(values(|_| {}), ["0", "0 2147483647"]);
        assert_eq!(values(|spec| spec.host_network = true), [""; 0]);
        assert_eq!(values(|spec| spec.host_users = Some(false)), ["0"]);

        let own = values(|spec| {
            let name = "net.ipv4.ip_unprivileged_port_start".to_owned();
            let sysctls = vec![minipod_proto::v1::Sysctl { name, value: "80".to_owned() }];
            spec.security_context = Some(PodSecurityContext { sysctls, ..PodSecurityContext::default() });
        });
        assert_eq!(own, ["0", "0 2147483647", "80"], "the last one counts");
    }

    #[test]
    fn the_most_specific_setting_selects_the_user_to_look_up() {
        let image = ImageConfig { user: "web:7".into(), ..ImageConfig::default() };
        let mut pod = pod();
        assert_eq!(user_text(&pod, &pod.spec().containers[0].clone(), &image), "web:7");

        let container = pod.spec().containers[0].clone();
        for (name, user) in [("another-container", "web:7"), (container.name.as_str(), "db:staff")] {
            pod.meta_mut().annotations.insert(format!("{USER_ANNOTATION_PREFIX}{name}"), "db:staff".into());
            assert_eq!(user_text(&pod, &container, &image), user);
        }

        let of_pod = PodSecurityContext { run_as_user: Some(5), ..PodSecurityContext::default() };
        pod.spec_mut().security_context = Some(of_pod);
        assert_eq!(user_text(&pod, &pod.spec().containers[0].clone(), &image), "5");

        context(&mut pod).run_as_user = Some(6);
        assert_eq!(user_text(&pod, &pod.spec().containers[0].clone(), &image), "6");
    }
}
