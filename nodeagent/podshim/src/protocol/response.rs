//! Messages from the supervisor to the node agent, and the supervisor's state.
//!
//! The *supervisor* is the process that runs the containers of one pod. The *sandbox* is the set of namespaces that
//! these containers share, and the *infra container* (`pause`) is the process that holds them. A *run* is one execution
//! of a container. Each restart is a new run with the next number (`attempt`).

use prost::Message;

use super::{Empty, User};

/// A message from the supervisor.
#[derive(Clone, PartialEq, Message)]
pub struct Response {
    /// The id of the request, or 0 for events.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The response itself.
    #[prost(oneof = "ResponseKind", tags = "2, 3, 4, 5, 6, 7, 8")]
    pub kind: Option<ResponseKind>,
}

/// The kinds of responses.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ResponseKind {
    /// The request was carried out.
    #[prost(message, tag = "2")]
    Done(Empty),
    /// The request failed or was rejected.
    #[prost(message, tag = "3")]
    Refused(Refused),
    /// The supervisor's state.
    #[prost(message, tag = "4")]
    State(State),
    /// The sandbox's namespaces exist.
    #[prost(message, tag = "5")]
    SandboxStarted(SandboxStarted),
    /// The process of a run has started.
    #[prost(message, tag = "6")]
    Started(Started),
    /// An event.
    #[prost(message, tag = "7")]
    Event(Event),
    /// Output of the connection's process.
    #[prost(message, tag = "8")]
    ExecOutput(ExecOutput),
}

/// What is to blame for a failed request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Fault {
    /// The node. Another attempt may succeed.
    Node = 0,
    /// The container: its spec, image or process.
    Container = 1,
    /// The request. It is invalid in the current state, for example because there is no such run or sandbox.
    Request = 2,
}

/// The error response: why a request failed or was rejected.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Refused {
    /// The step that failed, such as `mount overlay`, `enter the working directory`, `run the process`.
    #[prost(string, tag = "1")]
    pub step: String,
    /// What that step operated on, such as a path. May be empty.
    #[prost(string, tag = "2")]
    pub object: String,
    /// The errno, or 0.
    #[prost(int32, tag = "3")]
    pub errno: i32,
    /// An additional explanation for users. It may be empty.
    #[prost(string, tag = "4")]
    pub detail: String,
    /// The [`Fault`].
    #[prost(enumeration = "Fault", tag = "5")]
    pub fault: i32,
}

impl Refused {
    /// The `step` that executes the command. Agents compare it, so it never changes.
    pub const STEP_RUN: &str = "run the program";
    /// The `step` that opens a `subPath`. Agents compare it, so it never changes.
    pub const STEP_SUB_PATH: &str = "open subPath";
}

/// The period during which the supervisor worked on a request. The agent records it as a span in the pod's trace.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Timing {
    /// The start, as Unix time in microseconds.
    #[prost(uint64, tag = "1")]
    pub began_wall_us: u64,
    /// The end, as Unix time in microseconds.
    #[prost(uint64, tag = "2")]
    pub ended_wall_us: u64,
}

/// The sandbox's namespaces exist.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SandboxStarted {
    /// The infra container's PID in the host's PID namespace.
    #[prost(uint32, tag = "1")]
    pub pause_pid: u32,
    /// When the supervisor began and finished creating the sandbox.
    #[prost(message, optional, tag = "2")]
    pub timing: Option<Timing>,
}

/// The process of a run has started.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Started {
    /// The container's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The run number.
    #[prost(uint32, tag = "2")]
    pub attempt: u32,
    /// The number of its sandbox.
    #[prost(uint32, tag = "3")]
    pub sandbox: u32,
    /// The main process's PID in the host's PID namespace.
    #[prost(uint32, tag = "4")]
    pub pid: u32,
    /// When the run started, as Unix time in milliseconds.
    #[prost(uint64, tag = "5")]
    pub started_wall_ms: u64,
    /// Settings that the node could not apply. The agent reports them as pod Events.
    #[prost(string, repeated, tag = "6")]
    pub warnings: Vec<String>,
    /// The period from the creation of the run's cgroup to the start of its process.
    #[prost(message, optional, tag = "7")]
    pub timing: Option<Timing>,
}

/// A run has exited.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Ended {
    /// The container's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The run number.
    #[prost(uint32, tag = "2")]
    pub attempt: u32,
    /// The number of its sandbox.
    #[prost(uint32, tag = "3")]
    pub sandbox: u32,
    /// The exit code, or 128 + the signal's number if a signal killed the process.
    #[prost(int32, tag = "4")]
    pub exit_code: i32,
    /// The signal that killed the process, or 0.
    #[prost(int32, tag = "5")]
    pub signal: i32,
    /// Whether the kernel's OOM killer has killed any process of the run. Always false if the supervisor killed the
    /// run. The victim may be a child process, so this explains the run's exit only if the exit code is 137 (SIGKILL).
    #[prost(bool, tag = "6")]
    pub oom: bool,
    /// When the run started, as Unix time in milliseconds.
    #[prost(uint64, tag = "7")]
    pub started_wall_ms: u64,
    /// When the run exited, as Unix time in milliseconds.
    #[prost(uint64, tag = "8")]
    pub finished_wall_ms: u64,
    /// Whether the supervisor was already terminating the pod, because its [`crate::deadline::Deadline`] had passed.
    /// That is the fencing deadline, by which a pod on a cut-off node must stop so that it can fail over.
    #[prost(bool, tag = "30")]
    pub by_deadline: bool,
}

/// The infra container has exited, and with it all containers of the sandbox.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SandboxEnded {
    /// The number of the sandbox.
    #[prost(uint32, tag = "1")]
    pub sandbox: u32,
    /// The reason.
    #[prost(string, tag = "2")]
    pub message: String,
}

/// An event. The supervisor keeps it until the agent acknowledges it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Event {
    /// The sequence number of the event. Each supervisor counts from 1.
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    /// The event itself.
    #[prost(oneof = "EventKind", tags = "2, 3, 4")]
    pub kind: Option<EventKind>,
}

/// The kinds of events.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum EventKind {
    /// A run has started.
    #[prost(message, tag = "2")]
    Started(Started),
    /// A run has exited. All of its output is in the log.
    #[prost(message, tag = "3")]
    Ended(Ended),
    /// The sandbox has terminated.
    #[prost(message, tag = "4")]
    SandboxEnded(SandboxEnded),
}

/// The phases of a sandbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum SandboxPhase {
    /// The supervisor has not created a sandbox yet.
    None = 0,
    /// The infra container is running.
    Up = 1,
    /// The infra container has exited.
    Ended = 2,
}

/// A run of a container.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Run {
    /// How and when the run started.
    #[prost(message, optional, tag = "1")]
    pub started: Option<Started>,
    /// The exit status, if the run has exited.
    #[prost(message, optional, tag = "2")]
    pub ended: Option<Ended>,
    /// The start time of the main process in clock ticks, from field 22 of /proc/PID/stat. Process id, start time and
    /// boot id together identify a process.
    #[prost(uint64, tag = "3")]
    pub start_ticks: u64,
    /// Set between the exit of the main process and the [`Ended`] event, which waits for the last output. If the
    /// supervisor dies in this window, the agent still finds the exit code here.
    #[prost(message, optional, tag = "4")]
    pub unreported_end: Option<Ended>,
    /// The user and groups of the main process at its start.
    #[prost(message, optional, tag = "5")]
    pub user: Option<User>,
    /// The effective capabilities of the main process at its start.
    #[prost(uint64, tag = "6")]
    pub capabilities: u64,
    /// The container's working directory, in which exec commands start.
    #[prost(string, tag = "7")]
    pub cwd: String,
}

/// The supervisor's complete state.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct State {
    /// The [`super::FEATURE_LEVEL`] of the supervisor's build.
    #[prost(uint32, tag = "1")]
    pub version: u32,
    /// The supervisor's process id.
    #[prost(uint32, tag = "2")]
    pub shim_pid: u32,
    /// The id of the machine's current boot, from /proc/sys/kernel/random/boot_id.
    #[prost(string, tag = "3")]
    pub boot_id: String,
    /// The number of the newest sandbox, or 0 if there was none.
    #[prost(uint32, tag = "4")]
    pub sandbox: u32,
    /// The [`SandboxPhase`] of the newest sandbox.
    #[prost(enumeration = "SandboxPhase", tag = "5")]
    pub phase: i32,
    /// The process id of the infra container while it is running, or else 0.
    #[prost(uint32, tag = "6")]
    pub pause_pid: u32,
    /// The infra container's start time, like [`Run::start_ticks`].
    #[prost(uint64, tag = "7")]
    pub pause_start_ticks: u64,
    /// The newest run of each container.
    #[prost(message, repeated, tag = "8")]
    pub runs: Vec<Run>,
    /// The sequence number of the newest event.
    #[prost(uint64, tag = "9")]
    pub last_sequence: u64,
    /// The sequence number of the newest acknowledged event.
    #[prost(uint64, tag = "10")]
    pub acknowledged: u64,
    /// The supervisor's start time, like [`Run::start_ticks`].
    #[prost(uint64, tag = "11")]
    pub shim_start_ticks: u64,
    /// Whether the newest sandbox is terminated at the pod's [`crate::deadline::Deadline`].
    #[prost(bool, tag = "30")]
    pub has_deadline: bool,
}

/// Output of a process that runs on this connection.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ExecOutput {
    /// The output itself.
    #[prost(oneof = "Output", tags = "1, 2, 3, 4")]
    pub output: Option<Output>,
}

/// The kinds of output.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Output {
    /// The process has started. The value is its process id in the node's PID namespace.
    #[prost(uint32, tag = "1")]
    Started(u32),
    /// Data from stdout, at most [`super::MAX_DATA_BYTES`].
    #[prost(bytes = "vec", tag = "2")]
    Stdout(Vec<u8>),
    /// Data from stderr, at most [`super::MAX_DATA_BYTES`].
    #[prost(bytes = "vec", tag = "3")]
    Stderr(Vec<u8>),
    /// The process has exited, and all output was sent. The value is the exit code, or 128 + the signal's number. This
    /// is the last message.
    #[prost(int32, tag = "4")]
    Exited(i32),
}
