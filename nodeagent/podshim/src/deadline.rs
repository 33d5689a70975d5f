//! The deadline of a pod that moves when its node is lost. The agent writes it into a file in the pod's run directory.
//! The supervisor reads the file when the deadline that it knows has come, so a renewal does not wake it.

use std::io;
use std::path::Path;

use prost::Message;

const FILE: &str = "deadline";
const NEW_FILE: &str = "deadline.new";

/// The times at which the supervisor ends the pod's containers, in milliseconds on the boot clock.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Deadline {
    /// The containers get TERM, and none starts any more.
    #[prost(uint64, tag = "1")]
    pub term_at_ms: u64,
    /// All processes of the pod get KILL.
    #[prost(uint64, tag = "2")]
    pub kill_at_ms: u64,
}

impl Deadline {
    /// The deadline in a pod's run directory. A deadline that cannot be read has passed.
    #[must_use]
    pub fn load(dir: &Path) -> Self {
        std::fs::read(dir.join(FILE)).ok().and_then(|bytes| Self::decode(bytes.as_slice()).ok()).unwrap_or_default()
    }

    /// Writes the deadline into a pod's run directory.
    ///
    /// # Errors
    /// If the directory does not exist or is full. The former deadline then stays.
    pub fn save(&self, dir: &Path) -> io::Result<()> {
        crate::replace::replace(&dir.join(FILE), &dir.join(NEW_FILE), &self.encode_to_vec())
    }
}
