//! The sandbox lifecycle in the pod supervisor (shim): creation and teardown.
//!
//! The *sandbox* is the set of namespaces that the pod's containers share. The *infra container* (`pause`) is the idle
//! process that holds them. When it exits, the supervisor kills all containers. The node agent can then request a new
//! sandbox with a higher number (`attempt`).
//!
//! `Refused` is the error response to the agent. `or_node_error` blames a failed step on the node rather than the
//! container.

use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use minipod_podshim::cgroup::JoinFiles;
use minipod_podshim::process::start_ticks;
use minipod_podshim::protocol::{
    ContainerSpec, EventKind, Fault, IdRange, Limits, Refused, ResponseKind, SandboxEnded, SandboxPhase, SandboxSpec,
    SandboxStarted, Timing,
};
use nix::fcntl::OFlag;
use nix::sched::{CloneFlags, setns};

use super::children::Role;
use super::container::Container;
use super::{RequestId, Supervisor, check_delay_ms, now_ms, refused, wall_us};
use crate::child::report::{Context as _, Reporter, SetupError};
use crate::child::{self, ChildContext, PauseChild, SharedMemory, Stdio, UserNamespaceSetup};
use crate::prepared;

/// The name of the infra container's cgroup. It cannot clash with a container's cgroup, which is `<name>.<attempt>`.
const PAUSE_CGROUP: &str = "pause";

/// The state of the pod's sandbox.
#[derive(Debug, Default)]
pub struct Sandbox {
    pub spec: Option<SandboxSpec>,
    pub phase: SandboxPhase,
    /// The infra container's process id while it is running, or else 0.
    pub pid: u32,
    pub start_ticks: u64,
    /// Whether the host name and the sysctls are set.
    pub has_hostname: bool,
    /// Why the sandbox failed to start or terminated.
    pub message: String,
    /// The time when the infra container exited.
    pub ended_ms: u64,
    /// Whether the exit was reported as an event.
    pub exit_reported: bool,
    /// The pod's user namespace, if it has one.
    pub user_namespace: Option<OwnedFd>,
    /// Container start requests that arrived before the host name was set.
    pub waiting: Vec<(RequestId, ContainerSpec)>,
    /// Whether the agent has failed to renew the pod's fencing deadline in time, after which the pod may fail over to
    /// another node (see `deadline.rs`). The sandbox is then terminated, even if a renewal still arrives.
    pub is_expired: bool,
}

impl Sandbox {
    /// The number of the sandbox, or 0 before the first one.
    pub fn attempt(&self) -> u32 {
        self.spec.as_ref().map_or(0, |spec| spec.attempt)
    }

    /// Whether all containers share one PID namespace.
    pub fn shares_pids(&self) -> bool {
        self.spec.as_ref().is_some_and(|spec| spec.share_pid)
    }

    /// Whether all containers use the node's PID namespace.
    pub fn uses_node_pids(&self) -> bool {
        self.spec.as_ref().is_some_and(|spec| spec.host_pid)
    }

    /// Whether the sandbox is terminated at the pod's deadline.
    pub fn has_deadline(&self) -> bool {
        self.spec.as_ref().is_some_and(|spec| spec.has_deadline)
    }

    /// Whether the containers have shared memory.
    pub fn has_shared_memory(&self) -> bool {
        self.spec.as_ref().is_some_and(|spec| !spec.shared_memory.is_empty())
    }

    /// The namespaces of the infra container that each container enters.
    pub fn shared_namespaces(&self) -> CloneFlags {
        self.spec.as_ref().map_or(CloneFlags::empty(), own_namespaces)
    }

    /// The ID range of the pod's user namespace, if it has one.
    pub fn id_range(&self) -> Option<IdRange> {
        self.spec.as_ref().and_then(|spec| spec.users)
    }
}

/// Which of the network, UTS and IPC namespaces the sandbox needs for itself. It shares the others with the node.
fn own_namespaces(spec: &SandboxSpec) -> CloneFlags {
    let mut flags = CloneFlags::empty();
    if !spec.host_network {
        flags |= CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWUTS;
    }
    if !spec.host_ipc {
        flags |= CloneFlags::CLONE_NEWIPC;
    }
    flags
}

impl Supervisor {
    pub(super) fn create_sandbox(&mut self, request_id: RequestId, spec: SandboxSpec) {
        let began_wall_us = wall_us();
        match self.try_create_sandbox(spec) {
            Ok(pause_pid) => {
                let timing = Some(Timing { began_wall_us, ended_wall_us: wall_us() });
                self.respond(request_id, ResponseKind::SandboxStarted(SandboxStarted { pause_pid, timing }));
            }
            Err(refused) => self.refuse(request_id, refused),
        }
    }

    /// Returns the infra container's PID. Repeating the request for the running sandbox changes nothing.
    fn try_create_sandbox(&mut self, spec: SandboxSpec) -> Result<u32, Refused> {
        let refusal = |reason: &str| refused("create the sandbox", "", Fault::Request).because(reason);
        if self.stopping.is_some() {
            return Err(refusal("the pod is being stopped"));
        }

        match self.sandbox.phase {
            SandboxPhase::Up if self.sandbox.attempt() == spec.attempt => return Ok(self.sandbox.pid),
            SandboxPhase::Up => return Err(refusal("another one is up")),
            SandboxPhase::Ended if !self.sandbox.exit_reported => {
                return Err(refusal("containers of the former one are still ending"));
            }
            _ if spec.attempt == 0 => return Err(refusal("sandboxes are numbered from 1")),
            // Each number may be used only once: the exit event of the sandbox with this number may still be in flight
            // to the agent.
            _ if spec.attempt <= self.sandbox.attempt() => return Err(refusal("the one of that number has ended")),
            _ => {}
        }

        if spec.share_pid && spec.host_pid {
            return Err(refusal("it cannot share its own and the node's processes at once"));
        }
        if spec.users.is_some() && (spec.host_network || spec.host_ipc || spec.host_pid) {
            return Err(refusal("users of its own have no permissions in the node's namespaces"));
        }

        if spec.has_deadline {
            self.watch_deadline()?;
        }

        let cgroup_files = self.create_sandbox_cgroups(&spec).map_err(|error| cgroup_refused(&error))?;

        let mut namespaces = own_namespaces(&spec);
        if spec.share_pid {
            namespaces |= CloneFlags::CLONE_NEWPID;
        }
        if !spec.shared_memory.is_empty() {
            namespaces |= CloneFlags::CLONE_NEWNS;
        }

        let prebuilt = self.take_prepared_namespaces(&spec, namespaces);
        let (pause_pid, user_namespace) =
            self.fork_pause(&spec, namespaces, prebuilt, cgroup_files).map_err(|SetupError(error)| error)?;

        self.sandbox = Sandbox {
            phase: SandboxPhase::Up,
            pid: pause_pid,
            start_ticks: start_ticks(pause_pid).unwrap_or(0),
            spec: Some(spec),
            user_namespace,
            ..Sandbox::default()
        };
        self.state_changed = true;
        Ok(pause_pid)
    }

    /// Takes the pre-created namespaces that this sandbox can use, and closes the others.
    fn take_prepared_namespaces(&mut self, spec: &SandboxSpec, kinds: CloneFlags) -> prepared::Namespaces {
        match self.prepared.namespaces.take() {
            // They are owned by the node's user namespace, so a sandbox with its own user namespace cannot use them.
            Some(namespaces) if spec.users.is_none() => namespaces.suitable_for(kinds, &spec.shared_memory),
            _ => prepared::Namespaces::default(),
        }
    }

    /// Creates the cgroups of the pod and of its infra container, and opens the files needed to join the latter.
    fn create_sandbox_cgroups(&self, spec: &SandboxSpec) -> Result<JoinFiles, minipod_fs::FileError> {
        let pause_cgroup = self.pod_cgroup.child(PAUSE_CGROUP);
        let limits = spec.limits.clone().unwrap_or_default();

        // The cgroup of an earlier sandbox still exists, and the pod may have been resized since. Raising limits
        // requires a different write order than setting them on a new cgroup.
        if self.sandbox.attempt() > 0 && !self.pod_cgroup.directories().is_empty() {
            self.pod_cgroup.replace_limits(&limits)?;
        }

        self.pod_cgroup.create(&limits)?;
        pause_cgroup.create(&Limits::default())?;
        pause_cgroup.join_files()
    }

    /// Forks the infra container. Returns its PID, and its user namespace if the pod has one.
    fn fork_pause(
        &mut self,
        spec: &SandboxSpec,
        mut namespaces: CloneFlags,
        prebuilt: prepared::Namespaces,
        cgroup_files: JoinFiles,
    ) -> Result<(u32, Option<OwnedFd>), SetupError> {
        let (report, reporter) = crate::pipe().or_node_error("make a pipe", "")?;
        let stdio =
            Stdio { stdin: open_dev_null()?, stdout: open_dev_null()?, stderr: open_dev_null()?, terminal: false };
        let common = ChildContext { cgroup_files, stdio, reporter: Reporter(reporter.into()) };
        let program = self.pause_binary.try_clone().or_node_error("make a pipe", "")?;

        // The child inherits the prepared namespaces (`run_within` below) and does not enter them itself. So it is in
        // the right namespaces as soon as the agent learns its process id.
        for (kind, _) in &prebuilt.shared {
            namespaces.remove(*kind);
        }

        let shared_memory = match (prebuilt.memory, spec.shared_memory.as_str()) {
            (_, "") => SharedMemory::None,
            (Some(memory), _) => {
                namespaces.remove(CloneFlags::CLONE_NEWNS);
                SharedMemory::Namespace(memory)
            }
            // The supervisor creates the tmpfs, because root of a user namespace is not allowed to create it.
            (None, options) => SharedMemory::Unmounted(child::shared_memory::make(options)?),
        };

        let Some(range) = spec.users else {
            let child = PauseChild { spec, program: &program, shared_memory, userns_setup: None };
            let fork_result = prepared::run_within(&prebuilt.shared, || {
                self.fork(Role::Pause, namespaces, common, report, |common| child::pause(&child, common))
            });
            let pid = fork_result.or_node_error("enter", "the sandbox's namespaces")??;
            return Ok((pid, None));
        };

        let (gate, gate_writer) = nix::unistd::pipe2(OFlag::O_CLOEXEC).or_node_error("make a pipe", "")?;
        let proc = crate::sys::new_mount(c"proc", &[], 0).or_node_error("make procfs for", "sysctls")?;
        let userns_setup = Some(UserNamespaceSetup { gate, proc });
        let child = PauseChild { spec, program: &program, shared_memory, userns_setup };

        let clone_flags = namespaces | CloneFlags::CLONE_NEWUSER;
        let pid = self.fork(Role::Pause, clone_flags, common, report, |common| {
            // The child must not keep this end of the pipe open. Otherwise it would not notice the supervisor's death.
            crate::sys::close_in_child(&gate_writer);
            child::pause(&child, common)
        })?;

        match map_users(pid, range, spec.oom_score_adj) {
            Ok(namespace) => {
                // If the child has exited, nothing reads this byte. The main loop then handles its exit.
                let _ = nix::unistd::write(&gate_writer, b"g");
                Ok((pid, Some(namespace)))
            }
            Err(failure) => {
                self.abandon(pid);
                Err(failure)
            }
        }
    }

    /// Records that the host name is set, and starts the containers that were waiting for it.
    pub(super) fn start_waiting_containers(&mut self) {
        self.sandbox.has_hostname = true;
        for (request_id, spec) in std::mem::take(&mut self.sandbox.waiting) {
            self.start(request_id, spec);
        }
    }

    /// Called when the infra container has called exec, or has failed during setup.
    pub(super) fn pause_started(&mut self, failed: Option<Refused>) {
        if let Some(failed) = failed {
            let errno = nix::errno::Errno::from_raw(failed.errno).desc();
            let detail = if failed.detail.is_empty() { String::new() } else { format!(": {}", failed.detail) };
            self.sandbox.message = format!("{} {}: {errno}{detail}", failed.step, failed.object);
            log_error!("the infra container did not start: {}", self.sandbox.message);
        }
    }

    /// Called when the infra container has exited. Kills everything else in the sandbox.
    pub(super) fn pause_exited(&mut self, code: i32, signal: i32) {
        if self.sandbox.message.is_empty() && self.stopping.is_none() {
            self.sandbox.message = format!("the infra container ended with exit code {code}, signal {signal}");
        }

        self.sandbox.phase = SandboxPhase::Ended;
        self.sandbox.pid = 0;
        self.sandbox.ended_ms = now_ms();
        self.state_changed = true;

        self.refuse_waiting_starts("the sandbox ended");
        self.kill_all();
    }

    pub(super) fn refuse_waiting_starts(&mut self, reason: &str) {
        for (request_id, spec) in std::mem::take(&mut self.sandbox.waiting) {
            self.refuse(request_id, refused("start container", &spec.name, Fault::Request).because(reason));
        }
    }

    /// Reports the termination of the sandbox when its last container has exited, so that the next sandbox finds no
    /// leftover processes or cgroups.
    pub(super) fn finish_sandbox(&mut self) {
        if self.sandbox.phase != SandboxPhase::Ended
            || self.sandbox.exit_reported
            || self.containers.values().any(Container::may_have_processes)
        {
            return;
        }

        let cgroup = self.pod_cgroup.child(PAUSE_CGROUP);
        if cgroup.remove().is_err() {
            // The processes were killed but have not left the cgroup yet.
            cgroup.kill();
            let killed_for_ms = now_ms().saturating_sub(self.sandbox.ended_ms);
            return self.check_again_in(check_delay_ms(killed_for_ms));
        }

        self.sandbox.exit_reported = true;
        let sandbox = self.sandbox.attempt();
        let message = self.sandbox.message.clone();
        self.journal.append(EventKind::SandboxEnded(SandboxEnded { sandbox, message }));
        self.state_changed = true;
    }

    /// Calls `spawn` so that its children are created in the PID namespace of `process`, a pidfd. Later children are
    /// created in the supervisor's own PID namespace again. If `process` is `None`, only calls `spawn`.
    pub(super) fn in_pid_namespace_of<T>(
        &mut self,
        process: Option<OwnedFd>,
        spawn: impl FnOnce(&mut Self) -> Result<T, SetupError>,
    ) -> Result<T, SetupError> {
        let Some(process) = process else { return spawn(self) };

        setns(process.as_fd(), CloneFlags::CLONE_NEWPID)
            .map_err(|errno| SetupError::node("enter the PID namespace", "", errno))?;
        let result = spawn(self);

        if let Err(errno) = setns(self.own_pid_namespace.as_fd(), CloneFlags::CLONE_NEWPID) {
            // All later processes would be in the wrong namespace.
            log_error!("return to the own PID namespace: {errno}");
            std::process::abort();
        }

        result
    }
}

/// Writes the id maps of the infra container's user namespace, and the process's OOM score adjustment, which only the
/// node's root may set. Returns a handle on the namespace.
fn map_users(pid: u32, range: IdRange, oom_score_adj: i32) -> Result<OwnedFd, SetupError> {
    let dir = Path::new("/proc").join(pid.to_string());
    let map = format!("0 {} {}", range.first, range.count);
    for name in ["uid_map", "gid_map"] {
        let path = dir.join(name);
        std::fs::write(&path, &map).or_node_error("write", &path)?;
    }

    // The node may forbid a lower value. This is not an error.
    if let Err(error) = std::fs::write(dir.join("oom_score_adj"), oom_score_adj.to_string()) {
        log_error!("oom_score_adj {oom_score_adj} of the infra container: {error}");
    }

    let path = dir.join("ns/user");
    Ok(File::open(&path).or_node_error("open", &path)?.into())
}

/// Opens `/dev/null`.
pub(super) fn open_dev_null() -> Result<OwnedFd, SetupError> {
    File::options().read(true).write(true).open("/dev/null").map(OwnedFd::from).or_node_error("open", "/dev/null")
}

pub(super) fn cgroup_refused(error: &minipod_fs::FileError) -> Refused {
    let mut refused = refused(error.operation, &error.path.to_string_lossy(), Fault::Node);
    refused.errno = error.source.raw_os_error().unwrap_or(0);
    if refused.errno == 0 {
        refused.detail = error.source.to_string();
    }
    refused
}

/// Adds an explanation to an error response.
pub(super) trait Explain {
    fn because(self, reason: &str) -> Self;
}

impl Explain for Refused {
    fn because(mut self, reason: &str) -> Self {
        reason.clone_into(&mut self.detail);
        self
    }
}
