//! The protocol on the socket `shim.sock`, between the node agent and a pod's *supervisor*: the process that runs the
//! pod's containers.
//!
//! Both sides send frames. A frame starts with 8 bytes: `"mp"`, the version as u16 and the length as u32, both little
//! endian. A protobuf message of that length follows. The agent sends [`Request`]s and the supervisor sends
//! [`Response`]s. A response has the id of its request, and events have the id 0. Responses can come in a different
//! order than their requests, because some requests, such as starts, take longer.
//!
//! A supervisor keeps running when the agent is upgraded, so each side must understand other versions of the protocol.
//! New versions only add fields, and readers ignore unknown fields. If an old reader would do harm by ignoring
//! something, the new version increases [`VERSION`]. A reader closes the connection when it gets a frame with a higher
//! version than its own.

mod devices;
mod frame;
mod request;
mod response;
mod spec;

pub use devices::*;
pub use frame::*;
pub use request::*;
pub use response::*;
pub use spec::*;

/// The version that this build writes, and the highest that it reads.
pub const VERSION: u16 = 1;
/// The feature level of this build, which [`State::version`] reports. The number increases with every new field that a
/// supervisor must not ignore.
pub const FEATURE_LEVEL: u32 = 11;
/// The lowest feature level with which the agent starts containers. Supervisors outlive upgrades, so raising it makes
/// users restart their pods.
pub const MIN_FEATURE_LEVEL: u32 = 11;
/// The maximum message size in bytes. It is several times as large as the spec of a container with the largest
/// environment.
pub const MAX_MESSAGE_BYTES: usize = 4 << 20;
/// The largest chunk of output or input in one message, in bytes.
pub const MAX_DATA_BYTES: usize = 64 << 10;
/// The size of the header before each message, in bytes.
pub const HEAD_BYTES: usize = 8;

/// Names of the files in the pod's run directory.
pub mod files {
    /// The supervisor's socket.
    pub const SOCKET: &str = "shim.sock";
    /// The lock file. The supervisor holds its lock (flock) as long as it lives, and removes the file when it exits
    /// normally.
    pub const LOCK: &str = "shim.lock";
    /// The supervisor's [`super::State`]. It is replaced through [`NEW_STATE`], see [`minipod_fs::replace`].
    pub const STATE: &str = "shim.state";
    /// The temporary name of the state file.
    pub const NEW_STATE: &str = "shim.state.new";
    /// The supervisor's [`super::Event`]s as frames. It writes each event here before it sends it. When the file is
    /// large and the agent has acknowledged all events, the supervisor starts a new file.
    pub const EVENTS: &str = "shim.events";
}
