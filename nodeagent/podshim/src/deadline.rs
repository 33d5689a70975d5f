//! The fencing deadline of a pod that fails over to another node when its node is lost. The pod must stop on this node
//! before it starts on the other node. So the pod runs only until a deadline, which the node agent renews as long as
//! the agent reaches an API server.
//!
//! The agent writes the deadline into a file. The supervisor, the process that runs the pod's containers, reads the
//! file again when its timer for the previous deadline fires. So a renewal does not have to wake the supervisor.

use std::io;
use std::path::Path;

use prost::Message;

const FILE: &str = "deadline";
const NEW_FILE: &str = "deadline.new";

/// The times at which the supervisor terminates the pod's containers, in milliseconds since boot (`CLOCK_BOOTTIME`).
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Deadline {
    /// When the containers get SIGTERM. No container starts after this.
    #[prost(uint64, tag = "1")]
    pub term_at_ms: u64,
    /// When all of the pod's processes get SIGKILL.
    #[prost(uint64, tag = "2")]
    pub kill_at_ms: u64,
}

impl Deadline {
    /// Reads the deadline from a pod's run directory. If the file is missing or corrupt, both times are 0, so that the
    /// deadline counts as passed.
    #[must_use]
    pub fn load(dir: &Path) -> Self {
        std::fs::read(dir.join(FILE)).ok().and_then(|bytes| Self::decode(bytes.as_slice()).ok()).unwrap_or_default()
    }

    /// Writes the deadline into a pod's run directory.
    ///
    /// # Errors
    /// If the directory does not exist or is full. The previous deadline then stays in force.
    pub fn save(&self, dir: &Path) -> io::Result<()> {
        minipod_fs::replace::replace_by_exchange(&dir.join(FILE), &dir.join(NEW_FILE), &self.encode_to_vec())
    }
}
