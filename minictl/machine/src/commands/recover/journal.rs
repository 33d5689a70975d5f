//! Records the progress of `minictl backup recover` in the API server's data directory, so that a rerun can resume.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use minictl_core::error::CliError;
use minictl_core::files::write_private;
use minipod_proto::v1::{Node, Time};
use serde::{Deserialize, Serialize};

use crate::services::store_dir::StoreDir;

/// The last completed step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RecoveryStage {
    #[default]
    Nothing,
    Fetched,
    StoreRestored,
    NodesNoted,
    NodesRemoved,
    Joined,
}

#[derive(Default, Serialize, Deserialize)]
pub struct RecoveryJournal {
    #[serde(skip)]
    dir: PathBuf,
    pub stage: RecoveryStage,
    /// The backup that the datastore is restored from, and its time.
    pub backup: String,
    pub time: Option<Time>,
    /// The name of this machine's node.
    pub own_node: String,
    /// The old nodes that have not rejoined yet.
    pub absent_nodes: Vec<Node>,
    /// The workloads and pods that were ready in the backup, as `NAMESPACE/NAME`.
    pub were_ready: BTreeSet<String>,
    /// The standalone pods (without a controller) that were deleted with the old nodes, as JSON.
    pub lost_pods: Vec<String>,
    /// Whether the recovery has begun a new cluster, because it has only namespace backups.
    #[serde(default)]
    pub is_new_cluster: bool,
}

impl RecoveryJournal {
    /// Reads the journal; an empty one if no recovery has begun.
    pub fn read(store: &StoreDir) -> Result<RecoveryJournal, CliError> {
        let empty = RecoveryJournal { dir: store.recovery(), ..RecoveryJournal::default() };
        let read = fs::read(empty.path()).and_then(|bytes| Ok(serde_json::from_slice::<RecoveryJournal>(&bytes)?));
        match read {
            Ok(journal) => Ok(RecoveryJournal { dir: empty.dir, ..journal }),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(empty),
            Err(error) => Err(CliError::file("read", empty.path())(error)),
        }
    }

    fn path(&self) -> PathBuf {
        self.dir.join("journal.json")
    }

    /// The path of the fetched datastore snapshot.
    pub fn snapshot(&self) -> PathBuf {
        self.dir.join("store.db")
    }

    /// Writes the journal, with this stage.
    pub fn save_stage(&mut self, stage: RecoveryStage) -> Result<(), CliError> {
        self.stage = stage;
        let made = DirBuilder::new().recursive(true).mode(0o700).create(&self.dir);
        let content =
            made.and_then(|()| Ok(serde_json::to_vec(self)?)).map_err(CliError::file("write", self.path()))?;
        Ok(write_private(&self.path(), &content)?)
    }
}
