//! The container lifecycle in the pod supervisor (shim): starts and kills containers, and reports their exits to the
//! node agent.
//!
//! A *run* is one execution of a container, and goes through the [`Phase`]s. The *sandbox* is the set of namespaces
//! that the containers share, and the *infra container* (`pause`) is the process that holds them.
//!
//! For a container with open stdin, the output since its start (the *early output*) is kept for the first client that
//! attaches, see `attach.rs`.
//!
//! `Refused` is the error response to the agent. `or_node_error` blames a failed step on the node rather than the
//! container.

use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;

use minipod_podshim::cgroup::{CgroupHandle, JoinFiles};
use minipod_podshim::process::{Pidfd, start_ticks};
use minipod_podshim::protocol::{
    ContainerSpec, Ended, EventKind, Fault, Kill, LogSpec, MountKind, Refused, ResponseKind, Rootfs, Run, SandboxPhase,
    Started, Timing,
};
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sched::CloneFlags;

use super::attach::EarlyOutput;
use super::children::Role;
use super::drain::{Drain, DrainLimits, OutputState};
use super::sandbox::{Explain as _, cgroup_refused, open_dev_null};
use super::{
    FIRST_CHECK_MS, MAX_CONTAINERS, RequestId, Supervisor, Token, check_delay_ms, now_ms, refused, wall_ms, wall_us,
};
use crate::child::report::{Context as _, Reporter, SetupError, errno_of};
use crate::child::users::UserNamespace;
use crate::child::{self, ChildContext, ContainerChild, Stdio};
use crate::logs::{LogProgress, LogTask, Logger};
use crate::terminal;

/// How long to wait for the rest of an exited container's output. Other processes may keep its pipe open, and a disk
/// may hang. When a limit is reached, the supervisor reports the exit without the remaining output.
pub(super) const DRAIN_LIMITS: DrainLimits = DrainLimits { idle_ms: 2_000, held_ms: 20_000 };
/// How long the killed processes of an exited container may take to leave its cgroup. After that the exit is reported
/// anyway.
const MAX_EXIT_MS: u64 = 2_000;
/// A container with `stdin_once` may exit before its client has attached. Its exit event waits this long for the
/// client. This time must be shorter than the times in [`DRAIN_LIMITS`].
const CLIENT_WAIT_AFTER_EXIT_MS: u64 = 1_500;
/// The size of a container's output pipe. The container can write this many bytes before the log thread must read them.
pub(super) const PIPE_BYTES: i32 = 256 << 10;
/// A container name is a DNS label.
const MAX_NAME_BYTES: usize = 63;

/// The newest run of a container.
#[derive(Debug)]
pub struct Container {
    /// The container's spec, without the fields that only its start needs.
    pub spec: ContainerSpec,
    started: Started,
    start_ticks: u64,
    cgroup: CgroupHandle,
    phase: Phase,
    /// The end of the grace period after a kill request.
    kill_at_ms: Option<u64>,
    /// Whether this supervisor has killed the container.
    killed: bool,
    /// The start requests to respond to once exec has succeeded or the setup has failed.
    waiters: Vec<RequestId>,
    /// The id of the container's log task, while the log is open.
    pub log: Option<u64>,
    /// The progress of the log thread with this log.
    progress: Option<Arc<LogProgress>>,
    /// The write end of stdin. It stays open, so that a container that reads stdin blocks instead of seeing EOF. For a
    /// container with a terminal, this is the terminal's master side.
    pub stdin: Option<OwnedFd>,
    /// The output since the start, which is kept for the first client.
    pub early_output: Option<EarlyOutput>,
    /// Whether the container waits for an attached user, see [`ContainerSpec::waits_for_reader`].
    has_reader: bool,
    /// Set for a container with a terminal, until its command has started.
    console: Option<PendingConsole>,
    /// A handle on the main process.
    init: Option<Pidfd>,
    /// Whether the main process is PID 1 of its own PID namespace.
    has_own_pids: bool,
}

/// The cgroup of an exited container whose processes were killed but have not left yet.
#[derive(Debug)]
pub struct LeftoverCgroup {
    cgroup: CgroupHandle,
    since_ms: u64,
}

/// The resources of a new container that the supervisor keeps.
#[derive(Debug, Default)]
struct NewContainer {
    pid: u32,
    log: Option<u64>,
    progress: Option<Arc<LogProgress>>,
    stdin: Option<OwnedFd>,
    early_output: Option<EarlyOutput>,
    console: Option<PendingConsole>,
    has_own_pids: bool,
}

/// A terminal that the child creates inside the container and has yet to hand over to the supervisor.
#[derive(Debug)]
struct PendingConsole {
    /// Receives the terminal's master side.
    socket: UnixStream,
    /// The log that will read from the terminal.
    task: Option<Box<LogTask>>,
}

/// Both sides of a new container's standard streams.
struct ContainerStreams {
    /// The child's ends.
    stdio: Stdio,
    /// The socket on which the child sends its terminal, if the container has one.
    console: Option<UnixStream>,
    /// The supervisor's ends.
    resources: NewContainer,
}

/// The lifecycle of a run.
#[derive(Debug)]
enum Phase {
    /// The process is being set up and has not called exec yet.
    Starting,
    /// The container's command is running.
    Running,
    /// The main process has exited, but other processes or output remain.
    Exiting { ended: Ended, since_ms: u64, drain: Drain },
    /// The exit has been reported.
    Exited(Ended),
}

impl Container {
    /// Whether any process of the container may still exist.
    pub fn may_have_processes(&self) -> bool {
        !matches!(self.phase, Phase::Exited(_))
    }

    /// Whether the container's command is running. Exec is possible only then.
    pub fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running)
    }

    /// The exit code, if the container has exited but its exit event is delayed for the first client to attach.
    pub fn exit_code_for_client(&self) -> Option<i32> {
        match &self.phase {
            Phase::Exiting { ended, .. } if self.early_output.is_some() => Some(ended.exit_code),
            _ => None,
        }
    }

    /// The run number.
    pub fn attempt(&self) -> u32 {
        self.spec.attempt
    }

    /// The container's cgroup.
    pub fn cgroup(&self) -> &CgroupHandle {
        &self.cgroup
    }

    /// The main process's PID in the host's PID namespace.
    pub fn pid(&self) -> u32 {
        self.started.pid
    }

    /// A handle on the main process.
    pub fn init_fd(&self) -> Result<OwnedFd, SetupError> {
        let init =
            self.init.as_ref().ok_or_else(|| SetupError::node("find", "the container's process", Errno::ESRCH))?;
        init.as_fd().try_clone_to_owned().or_node_error("copy a descriptor", "")
    }

    /// The next time at which the supervisor must check this container, because one of its timeouts expires.
    pub fn deadline_ms(&self) -> Option<u64> {
        let due_ms = match self.phase {
            Phase::Starting | Phase::Running => self.kill_at_ms,
            Phase::Exiting { .. } if self.has_reader => None,
            Phase::Exiting { ref drain, .. } if self.log.is_some() => Some(drain.deadline_ms()),
            Phase::Exiting { since_ms, .. } => Some(since_ms + MAX_EXIT_MS),
            Phase::Exited(_) => None,
        };

        let output_expiry_ms = self.early_output.as_ref().map(|output| output.until_ms);
        due_ms.into_iter().chain(output_expiry_ms).min()
    }

    /// The run as part of the supervisor's state. `None` until the process has started.
    pub fn as_run(&self) -> Option<Run> {
        let (ended, unreported_end) = match &self.phase {
            Phase::Starting => return None,
            Phase::Running => (None, None),
            Phase::Exiting { ended, .. } => (None, Some(ended.clone())),
            Phase::Exited(ended) => (Some(ended.clone()), None),
        };

        Some(Run {
            started: Some(self.started.clone()),
            ended,
            start_ticks: self.start_ticks,
            unreported_end,
            user: self.spec.user.clone(),
            capabilities: self.spec.capabilities.map_or(0, |set| set.effective),
            cwd: self.spec.cwd.clone(),
        })
    }

    /// Stops buffering the early output, so that the container does not block for a client any more. Returns the
    /// buffered output if none of it was lost.
    pub fn take_early_output(&mut self) -> Option<[Option<OwnedFd>; 2]> {
        let output = self.early_output.take()?;
        let is_complete = self.progress.as_ref().is_some_and(|progress| progress.first_client.stop_buffering());
        is_complete.then_some(output.outputs)
    }

    /// Like [`Self::take_early_output`], but the container keeps waiting for the user who reads these pipes.
    pub fn give_output_to_reader(&mut self) -> Option<[Option<OwnedFd>; 2]> {
        let output = self.early_output.take()?;
        self.has_reader = true;
        Some(output.outputs)
    }

    /// Stops waiting for the user of [`Self::give_output_to_reader`].
    pub fn release_reader(&mut self) {
        if std::mem::take(&mut self.has_reader)
            && let Some(progress) = &self.progress
        {
            progress.first_client.stop_buffering();
        }
    }

    fn output_state(&self) -> OutputState {
        self.progress.as_ref().map_or(OutputState { bytes: 0, held_open: false }, |progress| progress.output_state())
    }

    /// Records the container's new limits in its spec. Does not change the cgroup.
    pub fn save_limits(&mut self, limits: Option<minipod_podshim::protocol::Limits>) {
        self.spec.limits = limits;
    }

    /// Sends SIGTERM to the main process, unless a kill request has already signalled it.
    pub fn terminate(&self) {
        if self.kill_at_ms.is_none()
            && let Some(init) = &self.init
        {
            let _ = init.signal(libc::SIGTERM);
        }
    }

    /// Kills all processes of the container.
    pub fn kill_cgroup(&mut self) {
        self.release_reader();

        if let Phase::Starting | Phase::Running = self.phase
            && let Some(init) = &self.init
        {
            let _ = init.signal(libc::SIGKILL);
            self.killed = true;
        }

        if self.may_have_processes() {
            self.cgroup.kill();
        }
    }
}

impl Supervisor {
    /// Handles a start request. It is idempotent: a repeated request gets the result of the first one.
    pub(super) fn start(&mut self, request_id: RequestId, spec: ContainerSpec) {
        if let Some(container) = self.containers.get_mut(&spec.name)
            && container.attempt() == spec.attempt
        {
            if matches!(container.phase, Phase::Starting) {
                container.waiters.push(request_id);
            } else {
                let started = container.started.clone();
                self.respond(request_id, ResponseKind::Started(started));
            }
            return;
        }

        if let Err(refused) = self.check_start(&spec) {
            return self.refuse(request_id, refused);
        }

        if !self.sandbox.has_hostname {
            self.sandbox.waiting.push((request_id, spec));
            return;
        }

        if let Err(refused) = self.try_start(request_id, spec) {
            self.refuse(request_id, refused);
        }
    }

    fn check_start(&self, spec: &ContainerSpec) -> Result<(), Refused> {
        let refusal = |reason: &str| Err(refused("start container", &spec.name, Fault::Request).because(reason));

        if !is_valid_name(&spec.name) {
            return refusal("a name has 1 to 63 lower case letters, digits and dashes");
        }
        if self.stopping.is_some() {
            return refusal("the pod is being stopped");
        }
        if self.sandbox.phase != SandboxPhase::Up {
            return refusal("there is no sandbox");
        }
        if self.is_past_deadline() {
            return refusal(super::deadline::PASSED);
        }

        // Without shared memory, the infra container uses the node's mount namespace. The container must not copy
        // mounts from there.
        if !self.sandbox.has_shared_memory() && spec.mounts.iter().any(|mount| mount.kind() == MountKind::SharedMemory)
        {
            return refusal("the sandbox has no shared memory");
        }

        match self.containers.get(&spec.name) {
            Some(previous) if previous.may_have_processes() => return refusal("another run of it is not over"),
            Some(previous) if previous.attempt() > spec.attempt => return refusal("a later run of it is over already"),
            None if self.containers.len() >= MAX_CONTAINERS => return refusal("the pod has too many containers"),
            _ => {}
        }

        if self.sandbox.waiting.len() >= MAX_CONTAINERS || !self.journal.has_capacity() {
            return refusal("too much of the pod waits for the agent");
        }
        Ok(())
    }

    /// Creates the run's cgroup and forks its main process. `container_started` sends the response later.
    fn try_start(&mut self, request_id: RequestId, spec: ContainerSpec) -> Result<(), Refused> {
        let began_wall_us = wall_us();
        let cgroup = self.pod_cgroup.child(&format!("{}.{}", spec.name, spec.attempt));

        // An earlier start with the same run number may have failed and left this cgroup. It now belongs to the new
        // start.
        self.leftovers.retain(|leftover| leftover.cgroup != cgroup);

        let cgroup_files = cgroup
            .create(&spec.limits.clone().unwrap_or_default())
            .and_then(|()| cgroup.join_files())
            .map_err(|error| cgroup_refused(&error))?;

        // Read the clock before forking. On a busy machine the child may run first, and a later timestamp would
        // understate its run time.
        let started_wall_ms = wall_ms();
        let resources = match self.fork_container(&spec, &cgroup, cgroup_files) {
            Ok(resources) => resources,
            Err(SetupError(error)) => {
                let _ = cgroup.remove();
                return Err(error);
            }
        };

        let started = Started {
            name: spec.name.clone(),
            attempt: spec.attempt,
            sandbox: self.sandbox.attempt(),
            pid: resources.pid,
            started_wall_ms,
            warnings: Vec::new(),
            timing: Some(Timing { began_wall_us, ended_wall_us: began_wall_us }),
        };

        // Keep only the fields that exec and attach need.
        let reduced_spec = ContainerSpec {
            root: Some(Rootfs::default()),
            mounts: Vec::new(),
            masked_paths: Vec::new(),
            readonly_paths: Vec::new(),
            volumes: Vec::new(),
            devices: Vec::new(),
            hooks: Vec::new(),
            argv: Vec::new(),
            ..spec
        };

        let container = Container {
            started,
            start_ticks: start_ticks(resources.pid).unwrap_or(0),
            cgroup,
            phase: Phase::Starting,
            kill_at_ms: None,
            killed: false,
            waiters: vec![request_id],
            log: resources.log,
            progress: resources.progress,
            stdin: resources.stdin,
            early_output: resources.early_output,
            has_reader: false,
            console: resources.console,
            init: Pidfd::open(resources.pid).ok(),
            has_own_pids: resources.has_own_pids,
            spec: reduced_spec,
        };
        self.containers.insert(container.spec.name.clone(), container);
        Ok(())
    }

    fn fork_container(
        &mut self,
        spec: &ContainerSpec,
        cgroup: &CgroupHandle,
        cgroup_files: JoinFiles,
    ) -> Result<NewContainer, SetupError> {
        let (report, reporter) = crate::pipe().or_node_error("make a pipe", "")?;
        let ContainerStreams { stdio, console, mut resources } = self.create_streams(spec)?;
        let pause = self.pause_fd()?;

        let mut namespaces = CloneFlags::CLONE_NEWNS;
        let pid_namespace = if self.sandbox.shares_pids() {
            Some(self.pause_fd()?)
        } else if self.sandbox.uses_node_pids() {
            None
        } else if spec.pid_of.is_empty() {
            namespaces |= CloneFlags::CLONE_NEWPID;
            None
        } else {
            Some(self.target_fd(&spec.pid_of)?)
        };

        resources.has_own_pids = namespaces.contains(CloneFlags::CLONE_NEWPID);
        let cgroups: Vec<(String, PathBuf)> = cgroup.directories();
        let shared = self.sandbox.shared_namespaces();
        let user_namespace = self
            .sandbox
            .user_namespace
            .as_ref()
            .map(OwnedFd::try_clone)
            .transpose()
            .or_node_error("copy a descriptor", "")?;
        let users = user_namespace
            .as_ref()
            .zip(self.sandbox.id_range())
            .map(|(namespace, range)| UserNamespace { namespace: namespace.as_fd(), range });

        // The terminals in a pre-created /dev belong to a host group, so a pod with a user namespace cannot use it.
        let dev = if user_namespace.is_none() { self.prepared.devs.pop() } else { None };

        let common = ChildContext { cgroup_files, stdio, reporter: Reporter(reporter.into()) };
        let role = Role::Container(spec.name.clone());
        resources.pid = self.in_pid_namespace_of(pid_namespace, |supervisor| {
            supervisor.fork(role, namespaces, common, report, |common| {
                let pause = pause.as_fd();
                let child = ContainerChild { spec, pause, namespaces: shared, users, cgroups, console, dev };
                child::container(child, common)
            })
        })?;
        Ok(resources)
    }

    /// Creates a container's standard streams and opens its log.
    fn create_streams(&mut self, spec: &ContainerSpec) -> Result<ContainerStreams, SetupError> {
        let log_id = self.next_number;
        self.next_number += 1;

        if spec.terminal.is_some() {
            return create_terminal_streams(spec, log_id);
        }

        let mut resources = NewContainer::default();
        let stdin = if spec.stdin {
            let (read, write) = nix::unistd::pipe2(OFlag::O_CLOEXEC).or_node_error("make a pipe", "")?;
            fcntl(write.as_fd(), FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).or_node_error("make a pipe", "")?;
            resources.stdin = Some(write);
            read
        } else {
            open_dev_null()?
        };

        let Some(log) = &spec.log else {
            let stdio = Stdio { stdin, stdout: open_dev_null()?, stderr: open_dev_null()?, terminal: false };
            return Ok(ContainerStreams { stdio, console: None, resources });
        };

        // The log thread's reads must not block, even after epoll has reported data: the container can open the pipes
        // itself (`cat /proc/1/fd/1`) and take the data first.
        let (stdout_reader, stdout) = crate::pipe().or_node_error("make a pipe", "")?;
        let (stderr_reader, stderr) = crate::pipe().or_node_error("make a pipe", "")?;
        crate::sys::set_pipe_size(stdout_reader.as_fd(), PIPE_BYTES);

        let mut task = open_log_task(log_id, log, Some([stdout_reader, stderr_reader]))?;
        resources.early_output = EarlyOutput::keep(&mut task, spec);
        resources.log = Some(log_id);
        resources.progress = Some(task.progress());
        self.add_log(task).or_node_error("begin log", &log.path)?;

        let stdio = Stdio { stdin, stdout, stderr, terminal: false };
        Ok(ContainerStreams { stdio, console: None, resources })
    }

    /// Receives the terminal that the child has created, and starts to log its output.
    fn take_console(&mut self, name: &str) -> Result<(), SetupError> {
        let Some(container) = self.containers.get_mut(name) else { return Ok(()) };
        let Some(PendingConsole { socket, task }) = container.console.take() else { return Ok(()) };

        let io_failure = |error: std::io::Error| SetupError::node("take the terminal of", name, errno_of(&error));
        let master = terminal::receive(&socket).map_err(io_failure)?;
        container.stdin = Some(master.try_clone().map_err(io_failure)?);

        if let Some(mut task) = task {
            task.read_terminal(master);
            self.add_log(task).map_err(io_failure)?;
        }

        Ok(())
    }

    /// The pidfd of the running container whose PID namespace a new container joins.
    fn target_fd(&self, name: &str) -> Result<OwnedFd, SetupError> {
        match self.containers.get(name) {
            Some(target) if target.is_running() => target.init_fd(),
            _ => {
                Err(SetupError::node("enter the processes of container", name, Errno::ESRCH)
                    .because("it is not running"))
            }
        }
    }

    /// The pidfd of the infra container.
    fn pause_fd(&self) -> Result<OwnedFd, SetupError> {
        let Some(pause) = self.children.get(&self.sandbox.pid) else {
            return Err(SetupError::node("find", "the infra container", Errno::ESRCH));
        };

        pause.pidfd.as_fd().try_clone_to_owned().or_node_error("copy a descriptor", "")
    }

    /// Hands a log to the log thread, which is started on first use.
    fn add_log(&mut self, task: Box<LogTask>) -> std::io::Result<()> {
        if self.logger.is_none() {
            let logger = self.prepared.logger.take().map_or_else(Logger::start, Ok)?;
            self.epoll.add(logger.done(), Token::Logs.readable())?;
            self.logger = Some(logger);
        }

        self.logger.as_mut().map_or(Ok(()), |logger| logger.add(task))
    }

    pub(super) fn take_closed_logs(&mut self) {
        while let Some(number) = self.logger.as_mut().and_then(Logger::next_done) {
            for container in self.containers.values_mut().filter(|container| container.log == Some(number)) {
                container.log = None;
            }
        }
    }

    /// Called when the container's main process has called exec, or has failed during setup.
    pub(super) fn container_started(&mut self, name: &str, pid: u32, failed: Option<Refused>, warnings: Vec<String>) {
        if failed.is_none()
            && self.containers.get(name).is_some_and(|container| container.pid() == pid)
            && let Err(SetupError(refused)) = self.take_console(name)
        {
            // The process is already running, so continue without its output.
            log_error!("{} {}: errno {}", refused.step, refused.object, refused.errno);
            if let Some(container) = self.containers.get_mut(name) {
                container.log = None;
                container.progress = None;
            }
        }

        let Some(container) = self.containers.get_mut(name).filter(|container| container.pid() == pid) else { return };
        let waiters = std::mem::take(&mut container.waiters);
        container.started.warnings = warnings;

        match failed {
            None => {
                container.phase = Phase::Running;
                container.started.timing.get_or_insert_default().ended_wall_us = wall_us();
                let started = container.started.clone();
                self.journal.append(EventKind::Started(started.clone()));
                self.state_changed = true;

                for request_id in waiters {
                    self.respond(request_id, ResponseKind::Started(started.clone()));
                }
            }
            Some(failed) => {
                // The start has failed, so the same run number may be used again. The child will be reaped soon.
                if let Some(container) = self.containers.remove(name) {
                    self.leftovers.push(LeftoverCgroup { cgroup: container.cgroup, since_ms: now_ms() });
                    self.check_again_in(FIRST_CHECK_MS);
                }

                for request_id in waiters {
                    self.refuse(request_id, failed.clone());
                }
            }
        }
    }

    /// Called when the main process of a container has exited.
    pub(super) fn container_exited(&mut self, name: &str, pid: u32, exit_code: i32, signal: i32) {
        // The process may belong to a failed start, and a newer start may use the same name.
        let Some(container) = self.containers.get_mut(name).filter(|container| container.pid() == pid) else { return };

        // If the container has its own PID namespace, the kernel has already killed its other processes.
        // `finish_exited_containers` kills any that remain in the cgroup.
        if !container.has_own_pids {
            container.cgroup.kill();
        }

        let ended = Ended {
            name: name.to_owned(),
            attempt: container.spec.attempt,
            sandbox: container.started.sandbox,
            exit_code,
            signal,
            oom: false,
            by_deadline: self.sandbox.is_expired,
            started_wall_ms: container.started.started_wall_ms,
            finished_wall_ms: wall_ms(),
        };

        container.init = None;
        container.kill_at_ms = None;

        // The client of a container with `stdin_once` may still attach, and needs the output.
        match &mut container.early_output {
            Some(output) if container.spec.stdin_once => {
                output.until_ms = output.until_ms.min(now_ms() + CLIENT_WAIT_AFTER_EXIT_MS)
            }
            _ => drop(container.take_early_output()),
        }

        // This does not close the terminal: the log thread has its own handle and reads the last output from it.
        container.stdin = None;

        let now_ms = now_ms();
        let output_state = container.output_state();
        container.phase = Phase::Exiting {
            ended,
            since_ms: now_ms,
            drain: Drain::begin(DRAIN_LIMITS, OutputState { held_open: true, ..output_state }, now_ms),
        };

        // Save the state now. If the supervisor dies before the exit is reported, the exit code is still known.
        self.state_changed = true;
        self.notify_attached_of_exit(name, exit_code);
    }

    /// Removes the cgroup of each exited container whose output is written, and reports the exit. Also tries again to
    /// remove the cgroups in `leftovers`.
    pub(super) fn finish_exited_containers(&mut self) {
        let now_ms = now_ms();
        let mut must_check_again = false;
        for container in self.containers.values_mut() {
            let output_state = container.output_state();
            let Phase::Exiting { ended, since_ms, drain } = &mut container.phase else { continue };
            if container.early_output.is_some() || container.has_reader {
                continue;
            }
            if container.log.is_some() && !drain.is_over(output_state, now_ms) {
                continue;
            }

            let is_overdue = *since_ms + MAX_EXIT_MS <= now_ms;
            // The exit code does not matter here: the OOM killer may have killed a process other than the main process.
            ended.oom |= !container.killed && container.cgroup.oom_kills() > 0;

            if container.cgroup.remove().is_err() {
                if !is_overdue {
                    container.cgroup.kill();
                    must_check_again = true;
                    continue;
                }
                self.leftovers.push(LeftoverCgroup { cgroup: container.cgroup.clone(), since_ms: *since_ms });
            }

            let ended = ended.clone();
            self.journal.append(EventKind::Ended(ended.clone()));
            container.phase = Phase::Exited(ended);
            self.state_changed = true;
        }

        self.leftovers.retain(|leftover| {
            leftover.cgroup.kill();
            leftover.cgroup.remove().is_err()
        });

        let delays = self.leftovers.iter().map(|leftover| check_delay_ms(now_ms.saturating_sub(leftover.since_ms)));
        if let Some(delay_ms) = delays.chain(must_check_again.then_some(FIRST_CHECK_MS)).min() {
            self.check_again_in(delay_ms);
        }
    }

    /// Handles a kill request: sends its signal, and schedules SIGKILL for the end of the grace period.
    pub(super) fn kill(&mut self, request_id: RequestId, kill: &Kill) {
        let container = match self.containers.get_mut(&kill.name) {
            Some(container) if container.attempt() == kill.attempt => container,
            _ => return self.done(request_id),
        };

        // From here on, do not delay the exit event for a client that might still attach.
        container.take_early_output();
        container.release_reader();

        if matches!(container.phase, Phase::Starting | Phase::Running) {
            let at_ms = now_ms().saturating_add(kill.grace_ms);
            // Only the first kill request sends the signal, so that the process's signal handler runs once. The agent
            // repeats the request when it has restarted or shortens the grace period.
            let is_first_request = container.kill_at_ms.is_none();
            container.kill_at_ms = Some(container.kill_at_ms.map_or(at_ms, |scheduled_ms| scheduled_ms.min(at_ms)));

            if is_first_request
                && kill.grace_ms > 0
                && let Some(init) = &container.init
                && let Err(error) = init.signal(kill.signal)
                && error.raw_os_error() == Some(libc::EINVAL)
            {
                container.kill_at_ms = None;
                let mut refusal = refused("send signal", &kill.signal.to_string(), Fault::Request);
                refusal.errno = libc::EINVAL;
                return self.refuse(request_id, refusal);
            }
        }

        self.done(request_id);
    }

    pub(super) fn forget(&mut self, request_id: RequestId, name: &str) {
        if self.containers.get(name).is_some_and(Container::may_have_processes) {
            return self.refuse(request_id, refused("forget container", name, Fault::Request).because("it still runs"));
        }

        self.state_changed |= self.containers.remove(name).is_some();
        self.done(request_id);
    }

    /// Kills containers whose grace period is over, and stops waiting for first clients that did not connect.
    pub(super) fn kill_overdue_containers(&mut self, now_ms: u64) {
        for container in self.containers.values_mut() {
            if container.early_output.as_ref().is_some_and(|output| output.until_ms <= now_ms) {
                container.take_early_output();
            }
            if container.kill_at_ms.is_some_and(|at_ms| at_ms <= now_ms) {
                container.kill_at_ms = None;
                container.kill_cgroup();
            }
        }
    }
}

fn is_valid_name(name: &str) -> bool {
    !name.is_empty()
        && name.len() <= MAX_NAME_BYTES
        && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

/// The streams of a container with a terminal. Its log starts only when the child has sent the terminal.
fn create_terminal_streams(spec: &ContainerSpec, log_id: u64) -> Result<ContainerStreams, SetupError> {
    let mut resources = NewContainer::default();
    let mut task = spec.log.as_ref().map(|log| open_log_task(log_id, log, None)).transpose()?;
    if let Some(task) = &mut task {
        resources.early_output = EarlyOutput::keep(task, spec);
        resources.log = Some(log_id);
        resources.progress = Some(task.progress());
    }

    let (supervisor_end, child_end) = UnixStream::pair().or_node_error("make a pipe", "")?;
    resources.console = Some(PendingConsole { socket: supervisor_end, task });

    // The child replaces these null devices with its terminal.
    let stdio = Stdio { stdin: open_dev_null()?, stdout: open_dev_null()?, stderr: open_dev_null()?, terminal: false };
    Ok(ContainerStreams { stdio, console: Some(child_end), resources })
}

fn open_log_task(id: u64, log: &LogSpec, pipes: Option<[OwnedFd; 2]>) -> Result<Box<LogTask>, SetupError> {
    LogTask::open(id, log, pipes).or_node_error("open log", &log.path)
}
