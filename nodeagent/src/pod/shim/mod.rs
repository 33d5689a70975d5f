//! Starts the supervisors of pods, sends them requests, and cleans up after a supervisor that died. A supervisor
//! (podshim) is a process that starts and watches the containers of one pod.
//!
//! A task for each supervisor owns the connection to it (`connection.rs`), and [`Shim`] is a handle for this
//! connection. A command that exec starts has a separate connection (`exec.rs`). So a user who reads its output slowly
//! delays nothing else.
//!
//! A supervisor survives an upgrade of the agent, and reports a feature level. Below
//! [`protocol::MIN_FEATURE_LEVEL`], its containers keep running and can be probed and stopped, but nothing starts.
//!
//! The "sandbox" is the set of namespaces that the pod's containers share. An idle process, the "infra container",
//! keeps them alive. The "spare" is a supervisor that the agent has started in advance, for the next pod.

mod connection;
mod error;
mod exec;
pub mod find;
mod messages;
mod spare;
mod spawn;
mod supervisors;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use minipod_component_base::lock;
use minipod_podshim::cleanup::{self, SupervisorLiveness};
use minipod_podshim::protocol::{
    self, ContainerSpec, Empty, EventKind, Kill, RequestKind, ResponseKind, SandboxSpec, State,
};
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use crate::manifest::Uid;
use crate::net::Netns;
use crate::paths::PodPaths;

pub use error::ShimError;
pub use exec::{ExecOutput, ExecProcess, ExecStreams};
pub use messages::{convert_exit, sandbox_state};
pub use minipod_podshim::protocol::Event as ShimEvent;
pub use supervisors::Supervisors;

/// The maximum number of queued requests. Only a few operations on a pod run concurrently.
const CALL_QUEUE: usize = 16;
/// Maximum number of events queued for the pod's worker task. When the queue is full, the agent stops reading from the
/// connection, and later events wait in the supervisor.
const EVENT_QUEUE: usize = 64;
/// How long the supervisor may take for a request that does not stop processes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the supervisor may take to stop a pod. Processes can hang in the kernel, and disks can be slow.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);

/// A connection to a running supervisor. Clones share the connection. The connection closes when the last clone is
/// dropped.
#[derive(Debug, Clone)]
pub struct Shim(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    launch_socket: PathBuf,
    /// The channel for requests to the task that owns the connection. The items are boxed to save memory: each pod has
    /// such a channel, and a new channel already allocates memory for 32 items.
    calls: mpsc::Sender<Box<Call>>,
    /// The sequence number of the newest event that the agent has saved.
    acknowledged: watch::Sender<u64>,
    /// The [`protocol::FEATURE_LEVEL`] that the supervisor has reported. 0 before that.
    feature_level: AtomicU32,
    /// See [`Shim::take_network`].
    network: Mutex<Option<Netns>>,
}

/// A request, and the channel for its reply.
struct Call {
    request: RequestKind,
    reply: oneshot::Sender<ResponseKind>,
}

/// Two handles are equal if they share one connection.
impl PartialEq for Shim {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// The result of the search for a pod's supervisor.
#[derive(Debug)]
pub enum FoundShim {
    /// The supervisor runs. The channel delivers its events, beginning with the first one that the agent has not
    /// acknowledged.
    Live(Shim, State, mpsc::Receiver<Box<ShimEvent>>),
    /// The supervisor died, and may have left processes or files.
    Dead,
    /// There was no supervisor, or it has exited cleanly.
    Never,
}

impl Shim {
    /// Starts a supervisor and connects to it. If one already runs, this only connects. `dir` is the pod's run
    /// directory, which must exist.
    ///
    /// # Errors
    /// When the supervisor cannot be started or does not respond.
    pub async fn spawn(
        supervisors: &Supervisors,
        uid: &Uid,
        dir: &Path,
    ) -> Result<(Self, mpsc::Receiver<Box<ShimEvent>>), ShimError> {
        let log_offset = spawn::error_log(dir).len();
        let network = spawn::ensure(supervisors, uid, dir).await?;
        crate::pod::failpoints::failpoint("spawn-shim:before-connect");
        let (shim, _, events) = match Self::connect(dir.join(protocol::files::SOCKET)).await {
            Ok(connected) => connected,
            Err(error) => return Err(spawn::exit_reason(dir, log_offset, error).await),
        };
        *lock(&shim.0.network) = network;
        Ok((shim, events))
    }

    /// Finds the supervisor of a pod. A supervisor that runs but does not respond counts as dead, and the cleanup kills
    /// it.
    pub async fn find(paths: &PodPaths) -> FoundShim {
        let began = Instant::now();
        loop {
            let error = match cleanup::liveness(&paths.run) {
                Ok(SupervisorLiveness::Never) => return FoundShim::Never,
                Ok(SupervisorLiveness::Dead) => return FoundShim::Dead,
                Ok(SupervisorLiveness::Live) => match Self::connect(paths.run.join(protocol::files::SOCKET)).await {
                    Ok((shim, state, events)) => return FoundShim::Live(shim, state, events),
                    Err(error) => crate::report::chain(&error),
                },
                Err(error) => error.to_string(),
            };
            if began.elapsed() > RESPONSE_TIMEOUT {
                tracing::error!(dir = %paths.run.display(), error, "a pod's supervisor lives and does not respond");
                return FoundShim::Dead;
            }

            // The supervisor may be shutting down at this moment, so the agent checks again.
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn connect(socket: PathBuf) -> Result<(Self, State, mpsc::Receiver<Box<ShimEvent>>), ShimError> {
        let stream = UnixStream::connect(&socket).await.map_err(|error| ShimError::Gone(error.to_string()))?;
        let (calls, queue) = mpsc::channel(CALL_QUEUE);
        let (acknowledged, acks) = watch::channel(0);
        let (sender, events) = mpsc::channel(EVENT_QUEUE);
        connection::serve(stream, queue, acks, sender);

        let shim = Self(Arc::new(Inner {
            launch_socket: socket,
            calls,
            acknowledged,
            feature_level: AtomicU32::new(0),
            network: Mutex::default(),
        }));
        let state = match shim.request("answer", RequestKind::Subscribe(Empty {}), RESPONSE_TIMEOUT).await? {
            ResponseKind::State(state) => {
                shim.0.feature_level.store(state.version, Ordering::Relaxed);
                state
            }
            _ => return Err(ShimError::Unexpected { operation: "subscribe" }),
        };
        Ok((shim, state, events))
    }

    /// Takes the network namespace that is ready for the first sandbox. Only a supervisor that was pre-started as the
    /// spare has one. The sandbox does not use it if the pod uses the node's network or has its own user namespace.
    #[must_use]
    pub fn take_network(&self) -> Option<Netns> {
        lock(&self.0.network).take()
    }

    async fn request(
        &self,
        operation: &'static str,
        request: RequestKind,
        time_limit: Duration,
    ) -> Result<ResponseKind, ShimError> {
        let (reply, response_receiver) = oneshot::channel();
        let round_trip = async {
            let disconnected = || ShimError::Gone(String::new());
            self.0.calls.send(Box::new(Call { request, reply })).await.map_err(|_| disconnected())?;
            response_receiver.await.map_err(|_| disconnected())
        };
        match timeout(time_limit, round_trip).await {
            Ok(Ok(ResponseKind::Refused(refused))) => Err(ShimError::Refused(refused)),
            Ok(reply) => reply,
            Err(_) => Err(ShimError::Timeout { operation, time_limit }),
        }
    }

    async fn request_without_result(
        &self,
        operation: &'static str,
        request: RequestKind,
        time_limit: Duration,
    ) -> Result<(), ShimError> {
        match self.request(operation, request, time_limit).await? {
            ResponseKind::Done(_) => Ok(()),
            _ => Err(ShimError::Unexpected { operation }),
        }
    }

    /// Requests the supervisor's state.
    ///
    /// # Errors
    /// When the supervisor does not respond.
    pub async fn state(&self) -> Result<State, ShimError> {
        match self.request("tell its state", RequestKind::State(Empty {}), RESPONSE_TIMEOUT).await? {
            ResponseKind::State(state) => Ok(state),
            _ => Err(ShimError::Unexpected { operation: "state" }),
        }
    }

    /// Creates a sandbox. Returns the pid of the infra container as soon as the namespaces exist. If the sandbox with
    /// this number already exists, this only returns the pid of its infra container.
    ///
    /// # Errors
    /// See [`ShimError`].
    pub async fn create_sandbox(&self, spec: SandboxSpec) -> Result<protocol::SandboxStarted, ShimError> {
        self.check_level()?;
        match self.request("create the sandbox", RequestKind::CreateSandbox(spec), RESPONSE_TIMEOUT).await? {
            ResponseKind::SandboxStarted(started) => Ok(started),
            _ => Err(ShimError::Unexpected { operation: "create sandbox" }),
        }
    }

    /// Starts a run (one execution) of a container, and waits until its process runs. If this run was already started,
    /// this returns the same response as the first time.
    ///
    /// # Errors
    /// See [`ShimError::is_containers_fault`].
    pub async fn start(&self, spec: ContainerSpec) -> Result<protocol::Started, ShimError> {
        self.check_level()?;
        match self.request("start the container", RequestKind::Start(Box::new(spec)), RESPONSE_TIMEOUT).await? {
            ResponseKind::Started(started) => Ok(started),
            _ => Err(ShimError::Unexpected { operation: "start" }),
        }
    }

    /// Sends a signal to a container, and SIGKILL to all of its processes after the grace period. Does not wait until
    /// the container has exited. If the run has already exited or is unknown, this is not an error.
    ///
    /// # Errors
    /// When the supervisor does not respond.
    pub async fn kill(&self, name: &str, attempt: u32, signal: i32, grace_ms: u64) -> Result<(), ShimError> {
        let kill = Kill { name: name.to_owned(), attempt, signal, grace_ms };
        self.request_without_result("kill the container", RequestKind::Kill(kill), RESPONSE_TIMEOUT).await
    }

    /// Changes the limits of the pod and of runs of its containers.
    ///
    /// # Errors
    /// [`ShimError::Refused`] when more memory is in use than a new limit allows. Then no limit has changed.
    pub async fn resize(&self, resize: protocol::Resize) -> Result<(), ShimError> {
        self.check_level()?;
        self.request_without_result("resize the pod", RequestKind::Resize(resize), RESPONSE_TIMEOUT).await
    }

    /// Drops an exited container from the supervisor's state.
    ///
    /// # Errors
    /// [`ShimError::Refused`] when the container is running.
    pub async fn forget(&self, name: &str) -> Result<(), ShimError> {
        self.check_level()?;
        self.request_without_result("forget the container", RequestKind::Forget(name.to_owned()), RESPONSE_TIMEOUT)
            .await
    }

    /// Kills all processes of the pod, removes the pod's cgroups and stops the supervisor. If the supervisor has
    /// already exited in this way, this is not an error.
    ///
    /// # Errors
    /// When a process or a cgroup of the pod remains.
    pub async fn stop(&self) -> Result<(), ShimError> {
        let result = self.request_without_result("stop", RequestKind::Stop(Empty {}), STOP_TIMEOUT).await;
        match result {
            Err(ShimError::Gone(_)) if self.has_exited_cleanly() => Ok(()),
            reply => reply,
        }
    }

    fn has_exited_cleanly(&self) -> bool {
        let dir = self.0.launch_socket.parent();
        dir.is_some_and(|dir| cleanup::liveness(dir).is_ok_and(|presence| presence == SupervisorLiveness::Never))
    }

    /// Checks that the supervisor would obey every part of a request.
    ///
    /// # Errors
    /// [`ShimError::Unsupported`] when its feature level is too low.
    pub fn check_level(&self) -> Result<(), ShimError> {
        if self.0.feature_level.load(Ordering::Relaxed) < protocol::MIN_FEATURE_LEVEL {
            return Err(ShimError::Unsupported);
        }

        Ok(())
    }

    /// Runs a command in a container.
    ///
    /// # Errors
    /// [`ShimError::Refused`] when the container is not running or the command cannot be run.
    pub async fn exec(
        &self,
        name: &str,
        attempt: u32,
        argv: &[String],
        streams: ExecStreams,
    ) -> Result<ExecProcess, ShimError> {
        let ExecStreams { stdin, terminal } = streams;
        let name = name.to_owned();
        let argv = argv.to_vec();
        let exec = protocol::Exec { name, attempt, argv, stdin, terminal, ..protocol::Exec::default() };
        self.begin_process("run the program", RequestKind::Exec(exec)).await
    }

    /// Runs a command that has its own user, working directory or environment, or is detached.
    ///
    /// # Errors
    /// As for [`Self::exec`].
    pub async fn exec_with_options(&self, exec: protocol::Exec) -> Result<ExecProcess, ShimError> {
        self.check_level()?;
        self.begin_process("run the program", RequestKind::Exec(exec)).await
    }

    /// Runs a command for a probe. When the command exits, the supervisor kills the processes that it has left behind.
    ///
    /// # Errors
    /// As for [`Self::exec`].
    pub async fn probe(&self, name: &str, attempt: u32, argv: &[String]) -> Result<ExecProcess, ShimError> {
        let name = name.to_owned();
        let argv = argv.to_vec();
        let exec = protocol::Exec { name, attempt, argv, is_probe: true, ..protocol::Exec::default() };
        self.begin_process("run the program", RequestKind::Exec(exec)).await
    }

    async fn begin_process(&self, operation: &'static str, request: RequestKind) -> Result<ExecProcess, ShimError> {
        let began = timeout(RESPONSE_TIMEOUT, ExecProcess::begin(&self.0.launch_socket, request)).await;
        began.map_err(|_| ShimError::Timeout { operation, time_limit: RESPONSE_TIMEOUT })?
    }

    /// Connects to the output of a container's main process, and to its input if that is open. Dropping the result does
    /// not kill the process.
    ///
    /// The output begins now. With `from_start` it includes the earlier output, if the supervisor still keeps that for
    /// the first client that attaches.
    ///
    /// # Errors
    /// [`ShimError::Refused`] when the container is not running.
    pub async fn attach(
        &self,
        name: &str,
        attempt: u32,
        streams: ExecStreams,
        from_start: bool,
    ) -> Result<ExecProcess, ShimError> {
        self.check_level()?;
        let ExecStreams { stdin, terminal } = streams;
        let attach = protocol::Attach { name: name.to_owned(), attempt, stdin, window: terminal, from_start };
        self.begin_process("attach to the container", RequestKind::Attach(attach)).await
    }

    /// Notifies the supervisor that the agent has saved all events up to and including `sequence`. The supervisor can
    /// then delete them.
    pub fn acknowledge(&self, sequence: u64) {
        self.0.acknowledged.send_if_modified(|known| {
            let newer = sequence > *known;
            *known = sequence.max(*known);
            newer
        });
    }
}

/// Reads the events that a dead supervisor has left on disk, so that the agent can report the true exit codes. A
/// supervisor reports a container's exit only when its output is complete, so this also reads the exits that were not
/// reported yet.
#[must_use]
pub fn unread_events(paths: &PodPaths) -> Vec<ShimEvent> {
    let ends = cleanup::unreported_exits(&paths.run).into_iter();
    // The supervisor counts its events from 1, so the sequence number 0 acknowledges nothing.
    let ends = ends.map(|ended| ShimEvent { sequence: 0, kind: Some(EventKind::Ended(ended)) });
    cleanup::saved_events(&paths.run).into_iter().chain(ends).collect()
}

#[cfg(test)]
mod feature_level_tests;
