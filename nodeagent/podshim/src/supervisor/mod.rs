//! The event loop of the pod *supervisor* (shim), the process that runs the containers of one pod. It handles the node
//! agent's requests, starts and reaps processes, and sends events. This file has the loop and the shutdown.
//!
//! The *sandbox* is the set of namespaces that the containers share, and the *infra container* (`pause`) is the process
//! that holds them.
//!
//! The loop waits in epoll for:
//!
//! - the listening socket and its connections (`clients.rs`);
//! - SIGCHLD, and setup reports from children that have not called exec yet (`children.rs`);
//! - logs that the log thread has finished (`container.rs`);
//! - the streams of exec and attach sessions (`exec.rs`).
//!
//! It also wakes up at the nearest deadline. It never blocks on another process, except in the last steps of
//! `finish_stop`.

mod attach;
mod children;
mod clients;
mod container;
mod deadline;
pub mod drain;
mod exec;
mod process_tree;
mod resize;
mod sandbox;

use std::collections::BTreeMap;
use std::fs::File;
use std::os::fd::OwnedFd;

use minipod_podshim::cgroup::{CgroupHandle, Cgroups};
use minipod_podshim::process::{boot_id, start_ticks};
use minipod_podshim::protocol::{self, Fault, Refused, Run, State};
use nix::errno::Errno;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::timerfd::TimerFd;

use self::children::Child;
use self::container::{Container, LeftoverCgroup};
use self::sandbox::Sandbox;
use crate::client::Client;
use crate::journal::{Journal, write_state};
use crate::logs::Logger;
use crate::prepared::PreparedResources;
use crate::{Args, Inherited, sys};

/// The maximum number of containers in a pod, including exited ones.
const MAX_CONTAINERS: usize = 256;
/// The initial delay between checks of whether killed processes have left their cgroup.
const FIRST_CHECK_MS: u64 = 2;
/// The longest delay between such checks. A process that hangs in the kernel can stay as long as the machine runs.
const MAX_CHECK_DELAY_MS: u64 = 1_000;
/// When all of the pod's processes have exited: how long the supervisor waits for clients that still read output.
const MAX_READER_WAIT_MS: u64 = 2_000;
/// After this time without an event, the supervisor releases unused memory.
const IDLE_MS: u64 = 1_000;
/// The longest single epoll wait while a deadline is pending.
const MAX_EPOLL_WAIT_MS: u64 = 60_000;

/// Identifies the source of an epoll event. The upper 8 bits of the packed value are the kind, and the lower 56 bits
/// are a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Token {
    Listener,
    Child,
    Logs,
    /// The timer that terminates the pod when the agent stops renewing its fencing deadline, so that the pod can fail
    /// over to another node. See `deadline.rs`.
    Deadline,
    /// A connection, by its number.
    Client(u64),
    /// The pipe on which a child reports the result of its setup, by the child's PID.
    Report(u32),
    /// Stdout or stderr of an exec or attach session, by its connection's number.
    Output(u64, usize),
    /// Stdin of an exec or attach session, by its connection's number.
    Input(u64),
}

impl Token {
    const KIND_SHIFT: u32 = 56;

    /// The epoll registration that reports readability under this token.
    fn readable(self) -> EpollEvent {
        EpollEvent::new(EpollFlags::EPOLLIN, self.pack())
    }

    fn pack(self) -> u64 {
        let (kind, number) = match self {
            Self::Listener => (0, 0),
            Self::Child => (1, 0),
            Self::Logs => (2, 0),
            Self::Client(client) => (3, client),
            Self::Report(pid) => (4, pid.into()),
            Self::Output(client, 0) => (5, client),
            Self::Output(client, _) => (6, client),
            Self::Input(client) => (7, client),
            Self::Deadline => (8, 0),
        };

        kind << Self::KIND_SHIFT | number
    }

    fn unpack(data: u64) -> Option<Self> {
        let number = data & ((1 << Self::KIND_SHIFT) - 1);
        Some(match data >> Self::KIND_SHIFT {
            0 => Self::Listener,
            1 => Self::Child,
            2 => Self::Logs,
            3 => Self::Client(number),
            4 => Self::Report(u32::try_from(number).ok()?),
            5 => Self::Output(number, 0),
            6 => Self::Output(number, 1),
            7 => Self::Input(number),
            8 => Self::Deadline,
            _ => return None,
        })
    }
}

/// Identifies a request by the number of its connection and its id, so that the response can be sent later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RequestId {
    client: u64,
    request: u64,
}

/// The state of the supervisor.
#[derive(Debug)]
pub struct Supervisor {
    args: Args,
    inherited: Inherited,
    epoll: Epoll,
    child_signal: SignalFd,
    pause_binary: OwnedFd,
    own_pid_namespace: File,
    pod_cgroup: CgroupHandle,
    /// Resources, such as namespaces, that this process has created while it waited for a pod, to speed up the start.
    prepared: PreparedResources,
    journal: Journal,
    logger: Option<Logger>,
    sandbox: Sandbox,
    /// Wakes the loop for the pod's fencing deadline, if the pod has one.
    deadline_timer: Option<TimerFd>,
    containers: BTreeMap<String, Container>,
    children: BTreeMap<u32, Child>,
    clients: BTreeMap<u64, Client>,
    /// The number for the next connection or log.
    next_number: u64,
    /// Cgroups of exited containers that could not be removed yet.
    leftovers: Vec<LeftoverCgroup>,
    /// When to check next whether a container, the sandbox or the supervisor can finish.
    next_check_ms: Option<u64>,
    /// The stop request, while the shutdown is in progress.
    stopping: Option<RequestId>,
    /// During the shutdown: the deadline for clients that still read output.
    readers_until_ms: Option<u64>,
    state_changed: bool,
    boot_id: String,
    start_ticks: u64,
    ended: bool,
}

impl Supervisor {
    /// Prepares everything that is needed before the first request.
    ///
    /// # Errors
    /// If a part of the setup fails. No client is connected yet, so the error is a message for the supervisor's error
    /// log.
    pub fn new(args: Args, inherited: Inherited, prepared: PreparedResources) -> Result<Self, String> {
        let mut signals = SigSet::empty();
        signals.add(Signal::SIGCHLD);
        let child_signal = SignalFd::with_flags(&signals, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)
            .map_err(context("watch for children"))?;

        let pause = File::open(&args.pause).map_err(context(&format!("open {}", args.pause.display())))?;
        let own_pid_namespace = File::open("/proc/self/ns/pid").map_err(context("open own PID namespace"))?;

        let cgroups = match &prepared.cgroups {
            Some(cgroups) => cgroups.clone(),
            None => Cgroups::detect().map_err(|error| format!("{error}: {}", error.source))?,
        };
        let pod_cgroup = cgroups.pod(&args.cgroup_root, &args.uid);

        let journal = Journal::begin(&args.dir).map_err(context("begin the journal"))?;

        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC).map_err(context("make epoll"))?;
        epoll.add(&inherited.listener, Token::Listener.readable()).map_err(context("watch the socket"))?;
        epoll.add(&child_signal, Token::Child.readable()).map_err(context("watch for children"))?;

        let mut supervisor = Self {
            args,
            inherited,
            epoll,
            child_signal,
            pause_binary: pause.into(),
            own_pid_namespace,
            pod_cgroup,
            prepared,
            journal,
            logger: None,
            sandbox: Sandbox::default(),
            deadline_timer: None,
            containers: BTreeMap::new(),
            children: BTreeMap::new(),
            clients: BTreeMap::new(),
            next_number: 1,
            leftovers: Vec::new(),
            next_check_ms: None,
            stopping: None,
            readers_until_ms: None,
            state_changed: true,
            boot_id: boot_id(),
            start_ticks: start_ticks(std::process::id()).unwrap_or(0),
            ended: false,
        };
        supervisor.save_state();
        Ok(supervisor)
    }

    /// Runs the loop until a client stops the supervisor.
    ///
    /// # Errors
    /// If waiting for events fails.
    pub fn run(&mut self) -> Result<(), String> {
        let mut events = [EpollEvent::empty(); 32];
        let mut has_released_memory = false;

        while !self.ended {
            let timeout = self.timeout(has_released_memory);
            let count = match self.epoll.wait(&mut events, timeout) {
                Ok(count) => count,
                Err(Errno::EINTR) => 0,
                Err(errno) => return Err(format!("wait for events: {errno}")),
            };

            has_released_memory = count == 0 && self.is_idle();
            if has_released_memory {
                sys::release_memory();
                continue;
            }

            for event in events.iter().take(count) {
                if let Some(token) = Token::unpack(event.data()) {
                    self.handle_event(token, event.events());
                }
            }

            self.handle_deadlines();
            self.finish_exited();
            self.save_state();
            self.update_clients();
        }

        Ok(())
    }

    fn handle_event(&mut self, token: Token, events: EpollFlags) {
        match token {
            Token::Listener => self.accept(),
            Token::Child => self.reap(),
            Token::Logs => self.take_closed_logs(),
            Token::Deadline => self.check_deadline(),
            Token::Client(number) => self.serve_client(number, events),
            Token::Report(pid) => self.read_report(pid),
            Token::Output(number, stream_index) => self.read_output(number, stream_index),
            Token::Input(number) => self.write_input(number),
        }
    }

    /// The time until the nearest deadline, or until idle memory should be released if that comes first.
    fn timeout(&self, has_released_memory: bool) -> EpollTimeout {
        let idle_deadline = (!has_released_memory).then(|| now_ms() + IDLE_MS);
        let Some(at_ms) = self.nearest_deadline().into_iter().chain(idle_deadline).min() else {
            return EpollTimeout::NONE;
        };

        let wait_ms = at_ms.saturating_sub(now_ms()).min(MAX_EPOLL_WAIT_MS);
        EpollTimeout::try_from(u32::try_from(wait_ms).unwrap_or(0)).unwrap_or(EpollTimeout::ZERO)
    }

    fn nearest_deadline(&self) -> Option<u64> {
        let kills = self.containers.values().filter_map(Container::deadline_ms);
        let drains = self.clients.values().filter_map(exec::deadline_ms);
        kills.chain(drains).chain(self.next_check_ms).min()
    }

    /// Whether there is no deadline soon, so that releasing memory is worth it.
    fn is_idle(&self) -> bool {
        self.nearest_deadline().is_none_or(|at_ms| at_ms > now_ms() + IDLE_MS)
    }

    fn handle_deadlines(&mut self) {
        let now_ms = now_ms();
        self.kill_overdue_containers(now_ms);
        self.finish_drained_execs(now_ms);

        if self.next_check_ms.is_some_and(|at_ms| at_ms <= now_ms) {
            self.next_check_ms = None;
        }
    }

    // --------------------------------------------------------------------------------------------------- state

    fn state(&self) -> State {
        let (last_sequence, acknowledged) = self.journal.positions();
        State {
            version: protocol::FEATURE_LEVEL,
            shim_pid: std::process::id(),
            boot_id: self.boot_id.clone(),
            sandbox: self.sandbox.attempt(),
            phase: self.sandbox.phase.into(),
            pause_pid: self.sandbox.pid,
            pause_start_ticks: self.sandbox.start_ticks,
            runs: self.containers.values().filter_map(Container::as_run).collect::<Vec<Run>>(),
            last_sequence,
            acknowledged,
            shim_start_ticks: self.start_ticks,
            has_deadline: self.sandbox.has_deadline(),
        }
    }

    fn save_state(&mut self) {
        if std::mem::take(&mut self.state_changed) && !self.ended {
            write_state(&self.args.dir, &self.state());
        }
    }

    /// Schedules the next call of [`Self::finish_exited`] in at most `delay_ms`.
    fn check_again_in(&mut self, delay_ms: u64) {
        let at_ms = now_ms() + delay_ms;
        self.next_check_ms = Some(self.next_check_ms.map_or(at_ms, |scheduled_ms| scheduled_ms.min(at_ms)));
    }

    /// Reports the exits of containers and of the sandbox, and completes the shutdown. Each of these happens only when
    /// the processes concerned are gone.
    fn finish_exited(&mut self) {
        self.finish_exited_containers();
        self.finish_sandbox();
        self.finish_stop();
    }

    // ---------------------------------------------------------------------------------------------------- stop

    fn stop(&mut self, request_id: RequestId) {
        // If there is a second stop request, only the second request gets a response. The first client has disconnected
        // or will repeat its request.
        self.stopping = Some(request_id);
        self.refuse_waiting_starts("the pod is being stopped");

        for container in self.containers.values_mut() {
            container.take_early_output();
        }
        self.kill_all();
    }

    /// Kills all containers, their exec commands and the infra container.
    fn kill_all(&mut self) {
        for container in self.containers.values_mut() {
            container.kill_cgroup();
        }
        for child in self.children.values() {
            let _ = child.pidfd.signal(libc::SIGKILL);
        }
    }

    /// Completes a pending stop request once all processes have exited: removes the pod's cgroups and files, responds,
    /// and makes the event loop return.
    fn finish_stop(&mut self) {
        let Some(request_id) = self.stopping else { return };
        if !self.children.is_empty() || self.containers.values().any(Container::may_have_processes) {
            return;
        }

        let now_ms = now_ms();
        let until_ms = *self.readers_until_ms.get_or_insert(now_ms + MAX_READER_WAIT_MS);
        if now_ms < until_ms && self.clients.values().any(Client::is_unfinished) {
            return self.check_again_in(until_ms - now_ms);
        }

        let emptied = self.pod_cgroup.kill_until_empty().and_then(|()| self.pod_cgroup.remove_when_empty());
        if let Err(error) = emptied {
            self.stopping = None;
            let mut refused = refused(error.operation, &error.path.to_string_lossy(), Fault::Node);
            refused.errno = error.source.raw_os_error().unwrap_or(0);
            refused.detail = error.source.to_string();
            return self.refuse(request_id, refused);
        }

        if let Err(error) = minipod_podshim::cleanup::remove_files(&self.args.dir) {
            log_error!("{error}");
        }

        self.push_events(request_id.client);
        self.done(request_id);
        if let Some(client) = self.clients.get_mut(&request_id.client) {
            let _ = client.stream.set_nonblocking(false);
            let _ = client.stream.set_write_timeout(Some(std::time::Duration::from_secs(1)));
            client.flush();
        }

        self.ended = true;
    }
}

/// For `map_err`: prefixes an error with the operation that failed.
fn context<E: std::fmt::Display>(operation: &str) -> impl FnOnce(E) -> String {
    move |error| format!("{operation}: {error}")
}

/// The time in milliseconds since boot (`CLOCK_BOOTTIME`). This clock never jumps back.
pub fn now_ms() -> u64 {
    let now =
        nix::time::clock_gettime(nix::time::ClockId::CLOCK_BOOTTIME).map(std::time::Duration::from).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

/// The current Unix time in milliseconds.
pub fn wall_ms() -> u64 {
    wall_us() / 1000
}

/// The current Unix time in microseconds.
pub fn wall_us() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_micros()).unwrap_or(u64::MAX)
}

/// The delay before the next check whether killed processes have left their cgroup. It equals the time since the kill,
/// within limits, so each delay is about twice as long as the previous one.
fn check_delay_ms(killed_for_ms: u64) -> u64 {
    killed_for_ms.clamp(FIRST_CHECK_MS, MAX_CHECK_DELAY_MS)
}

/// Builds an error response without an errno.
pub fn refused(step: &str, object: &str, fault: Fault) -> Refused {
    Refused { step: step.to_owned(), object: object.to_owned(), fault: fault.into(), ..Refused::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_round_trip() {
        for token in [
            Token::Listener,
            Token::Child,
            Token::Logs,
            Token::Deadline,
            Token::Client(1 << 40),
            Token::Report(u32::MAX),
            Token::Output(7, 0),
            Token::Output(7, 1),
            Token::Input(9),
        ] {
            assert_eq!(Token::unpack(token.pack()), Some(token));
        }

        assert_eq!(Token::unpack(u64::MAX), None);
    }

    #[test]
    fn checks_for_unkillable_processes_back_off() {
        let mut check_times_ms = Vec::new();
        let mut age_ms = 0;
        while age_ms < 4_000 {
            check_times_ms.push(age_ms);
            age_ms += check_delay_ms(age_ms);
        }
        assert_eq!(check_times_ms, [0, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1_024, 2_024, 3_024]);
    }
}
