//! Messages from the node agent to a pod's *supervisor*, the process that runs the pod's containers.
//!
//! The *sandbox* is the set of namespaces that the containers share. A *run* is one execution of a container. Each
//! restart is a new run with the next number (`attempt`).

use prost::Message;

use super::{ContainerSpec, Limits, SandboxSpec, Window};

/// A message from the agent.
#[derive(Clone, PartialEq, Message)]
pub struct Request {
    /// The request's id. It is not 0 and is unique on its connection.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The request itself.
    #[prost(oneof = "RequestKind", tags = "2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13")]
    pub kind: Option<RequestKind>,
}

/// The kinds of requests.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum RequestKind {
    /// Subscribe to events. The response is the state. After it, the supervisor sends all unacknowledged events, and
    /// then each new event.
    #[prost(message, tag = "2")]
    Subscribe(Empty),
    /// Get the state.
    #[prost(message, tag = "3")]
    State(Empty),
    /// Create the sandbox. The response `SandboxStarted` comes as soon as its namespaces exist.
    #[prost(message, tag = "4")]
    CreateSandbox(SandboxSpec),
    /// Start a container. The response is `Started` once its command is running, or else `Refused`. If the run exists
    /// already, a repeated request gets the same response and starts nothing.
    #[prost(message, tag = "5")]
    Start(Box<ContainerSpec>),
    /// Terminate a run. The response comes at once, and an event reports the exit.
    #[prost(message, tag = "6")]
    Kill(Kill),
    /// Kill all processes, remove the pod's cgroups, respond and exit.
    #[prost(message, tag = "7")]
    Stop(Empty),
    /// The agent has saved all events up to this sequence number, so the supervisor may delete them. There is no
    /// response.
    #[prost(uint64, tag = "8")]
    Acknowledge(u64),
    /// Run a command in a container. After this, the connection serves only that process.
    #[prost(message, tag = "9")]
    Exec(Exec),
    /// Input for the connection's process. There is no response.
    #[prost(message, tag = "10")]
    ExecInput(ExecInput),
    /// Attach to the streams of a container's main process. After this, the connection serves only that purpose. The
    /// responses are like those to `Exec`. When the connection closes, the process keeps running.
    #[prost(message, tag = "11")]
    Attach(Attach),
    /// Change the limits of a running pod. If a new memory limit is below the memory in use, no limit changes.
    #[prost(message, tag = "12")]
    Resize(Resize),
    /// Drop the container with this name from the state, because the pod no longer has it. It must have exited.
    #[prost(string, tag = "13")]
    Forget(String),
}

/// New limits for the pod and for runs of its containers.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Resize {
    /// Limits of the whole pod. Later sandboxes get them too.
    #[prost(message, optional, tag = "1")]
    pub pod: Option<Limits>,
    /// Limits of containers. Runs that have exited are ignored.
    #[prost(message, repeated, tag = "2")]
    pub containers: Vec<ResizeContainer>,
}

/// New limits for a run.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ResizeContainer {
    /// The container's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The run number. Other runs of the container do not change.
    #[prost(uint32, tag = "2")]
    pub attempt: u32,
    /// The new limits. An absent CPU quota or memory limit removes the run's current quota or limit.
    #[prost(message, optional, tag = "3")]
    pub limits: Option<Limits>,
}

/// A message without content.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Empty {}

/// Terminates a run: sends the signal now, and SIGKILL to the whole container after the grace period.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Kill {
    /// The container's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The run number. Other runs of the container are not affected.
    #[prost(uint32, tag = "2")]
    pub attempt: u32,
    /// The signal for the container's main process. Only the first request sends it, so that the process's handler runs
    /// once.
    #[prost(int32, tag = "3")]
    pub signal: i32,
    /// The grace period in milliseconds. 0 means that SIGKILL is sent at once. A later request can only shorten the
    /// period.
    #[prost(uint64, tag = "4")]
    pub grace_ms: u64,
}

/// A command to run in a container, with the container's user and limits.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Exec {
    /// The container's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The run number.
    #[prost(uint32, tag = "2")]
    pub attempt: u32,
    /// The command and its arguments.
    #[prost(string, repeated, tag = "3")]
    pub argv: Vec<String>,
    /// Whether the agent will send `ExecInput`. Otherwise the process's stdin is `/dev/null`.
    #[prost(bool, tag = "4")]
    pub stdin: bool,
    /// Environment variables as `NAME=value`. They replace those of the container that have the same name.
    #[prost(string, repeated, tag = "5")]
    pub env: Vec<String>,
    /// If set, the process gets a terminal of this size instead of pipes. The terminal's output is sent as stdout.
    #[prost(message, optional, tag = "6")]
    pub terminal: Option<Window>,
    /// Whether the command is an exec probe. When a probe exits, the supervisor kills the rest of its process group and
    /// reaps its orphans, even if the container's main process reaps none. The processes of any other command are
    /// killed only if the connection closes before it has exited.
    #[prost(bool, tag = "7")]
    pub is_probe: bool,
    /// The user of the process. If absent, it is the container's.
    #[prost(message, optional, tag = "8")]
    pub user: Option<super::User>,
    /// The home directory of `user`. It becomes `HOME` if the container has [`super::ContainerSpec::has_default_home`].
    #[prost(string, tag = "9")]
    pub home: String,
    /// The working directory. If empty, it is the container's.
    #[prost(string, tag = "10")]
    pub cwd: String,
    /// Whether all streams are `/dev/null`, and the process outlives the connection.
    #[prost(bool, tag = "11")]
    pub is_detached: bool,
}

/// Attaches to the streams of a running container. If the reader is too slow, it loses output.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Attach {
    /// The container's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The run number.
    #[prost(uint32, tag = "2")]
    pub attempt: u32,
    /// Whether the agent will send `ExecInput`. The supervisor discards the input if the container was started without
    /// stdin.
    #[prost(bool, tag = "3")]
    pub stdin: bool,
    /// The size of the container's terminal, if it has one.
    #[prost(message, optional, tag = "4")]
    pub window: Option<Window>,
    /// Whether to include the output since the container's start, if the supervisor still has it.
    #[prost(bool, tag = "5")]
    pub from_start: bool,
}

/// Input for a process that runs on this connection.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ExecInput {
    /// The input itself.
    #[prost(oneof = "Input", tags = "1, 2, 3, 4")]
    pub input: Option<Input>,
}

/// The kinds of input.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Input {
    /// Data for stdin, at most [`super::MAX_DATA_BYTES`].
    #[prost(bytes = "vec", tag = "1")]
    Stdin(Vec<u8>),
    /// EOF on stdin. If an attached container's stdin stays open, the supervisor responds with `Done` when it has
    /// written all input.
    #[prost(message, tag = "2")]
    StdinClosed(Empty),
    /// A signal, by its number.
    #[prost(int32, tag = "3")]
    Signal(i32),
    /// The new size of the terminal. Processes without a terminal ignore it.
    #[prost(message, tag = "4")]
    Resize(Window),
}
