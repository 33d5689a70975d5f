//! Rereads the log and the snapshots of a running member from its disk. If one of them is damaged, the member rewrites
//! all of them from its memory, while that still has what the next start would miss.

use crate::disk::DiskError;
use crate::machine::{ProposeError, Replicator};
use crate::replica::inbox::Input;
use crate::replica::run::{Replica, with_causes};
use crate::replica::{ReplicaError, StoredFiles, restrict_permissions};
use crate::snapshot::{Reader, SnapshotError};
use crate::state::{SharedState, no_op_command};
use crate::wal::{SEGMENT_LEN, WalError};
use minipod_component_base::lock;
use minipod_scrub::{Area, DiskReader, Pass, ScrubError, ScrubTarget, is_damage};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Handle;

/// Enough to write two snapshots of the largest datastore to an SD card.
const REWRITE_TIMEOUT: Duration = Duration::from_secs(300);

/// What is wrong with each damaged file, as a clause that follows its path.
type DamagedFiles = BTreeMap<PathBuf, String>;

#[derive(Debug, thiserror::Error)]
enum RewriteError {
    #[error("it needs {0} MiB of free disk space")]
    NoSpace(u64),
    #[error("it has not finished within {} s", REWRITE_TIMEOUT.as_secs())]
    Timeout,
    #[error("the new file {} is damaged too", .0.display())]
    DamagedAgain(PathBuf),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Replica(#[from] ReplicaError),
}

/// The scrub target for a member's log and snapshots.
#[derive(Debug)]
pub struct DatastoreFiles {
    replica: Replica,
    shared: Arc<SharedState>,
    data_dir: PathBuf,
    runtime: Handle,
    /// The damage that the start has skipped. A pass cannot find all of it again, such as a missing segment.
    skipped: Mutex<DamagedFiles>,
}

impl DatastoreFiles {
    /// Must be called within a tokio runtime.
    pub(crate) fn new(replica: Replica, shared: Arc<SharedState>, data_dir: PathBuf, skipped: Vec<WalError>) -> Self {
        let skipped = skipped.into_iter().filter_map(|error| describe(error.into()).ok()).collect();

        Self { replica, shared, data_dir, runtime: Handle::current(), skipped: Mutex::new(skipped) }
    }

    /// Checks all files, and rewrites them if one is damaged. Blocks.
    ///
    /// # Errors
    /// When a file cannot be read for a reason other than damage.
    pub(crate) fn check_and_repair(&self, pass: &Pass) -> Result<(), ReplicaError> {
        let mut damaged = self.find_damage(pass)?;
        damaged.extend(lock(&self.skipped).clone());
        if damaged.is_empty() {
            return Ok(());
        }

        let rewritten = self.rewrite(pass);
        for (path, damage) in damaged {
            match &rewritten {
                Ok(()) => pass.repaired(&path, damage, "memory"),
                Err(error) => pass.unrepaired(&path, damage, remedy(error)),
            }
        }

        Ok(())
    }

    fn find_damage(&self, pass: &Pass) -> Result<DamagedFiles, ReplicaError> {
        let suspects = self.check_files(pass, |_| true)?;
        if suspects.is_empty() {
            return Ok(suspects);
        }

        // The replica may have removed a file during the check, or overwritten the end mark.
        self.check_files(pass, |path| suspects.contains_key(path))
    }

    fn check_files(&self, pass: &Pass, is_wanted: impl Fn(&Path) -> bool) -> Result<DamagedFiles, ReplicaError> {
        let Some(StoredFiles { log, snapshots }) = self.runtime.block_on(self.replica.stored_files()) else {
            return Ok(DamagedFiles::new());
        };

        let log = log.iter().filter(|file| is_wanted(&file.path)).map(|file| Ok(file.check(open(pass, &file.path)?)?));
        let snapshots = snapshots.iter().filter(|path| is_wanted(path)).map(|path| check_snapshot(pass, path));

        log.chain(snapshots).filter_map(Result::err).map(describe).collect()
    }

    fn rewrite(&self, pass: &Pass) -> Result<(), RewriteError> {
        // A failed write would stop the replica, whose memory is now the only good copy.
        let needed_bytes = 2 * (SEGMENT_LEN + self.shared.bytes());
        if free_bytes(&self.data_dir)? < needed_bytes {
            return Err(RewriteError::NoSpace(needed_bytes >> 20));
        }

        // This also creates a directory that has been deleted.
        restrict_permissions(&self.data_dir)?;
        let rewrite =
            async { tokio::time::timeout(REWRITE_TIMEOUT, self.replica.rewrite_files(no_op_command())).await };
        self.runtime.block_on(rewrite).map_err(|_| RewriteError::Timeout)??;
        lock(&self.skipped).clear();

        match self.find_damage(pass)?.pop_first() {
            Some((path, _)) => Err(RewriteError::DamagedAgain(path)),
            None => Ok(()),
        }
    }
}

impl ScrubTarget for DatastoreFiles {
    fn area(&self) -> Area {
        Area::Datastore
    }

    fn scrub(&self, pass: &Pass) -> Result<(), ScrubError> {
        self.check_and_repair(pass)?;
        if let Some(failure) = self.replica.disk_failure() {
            return Err(failure.into());
        }

        self.replica.inbox().notify(Input::Checkpoint);
        Ok(())
    }
}

fn open<'a>(pass: &'a Pass, path: &Path) -> Result<DiskReader<'a>, DiskError> {
    pass.open(path).map_err(|source| DiskError::new("open", path, source))
}

fn check_snapshot(pass: &Pass, path: &Path) -> Result<(), ReplicaError> {
    Reader::new(open(pass, path)?, path)?.verify()?;
    Ok(())
}

/// The damaged file and its damage. Returns the error itself if it is not about damage.
fn describe(error: ReplicaError) -> Result<(PathBuf, String), ReplicaError> {
    let at = |offset: u64, what: &str| format!("is damaged at offset {offset}: {what}");

    match error {
        ReplicaError::Wal(WalError::Damaged { file, offset, what }) => Ok((file, at(offset, &what))),
        ReplicaError::Snapshot(SnapshotError::Damaged { file, offset, what }) => Ok((file, at(offset, what))),
        // This program has read or written the file, so its version was right.
        ReplicaError::Snapshot(SnapshotError::Version { file, .. }) => Ok((file, at(0, "the head has changed"))),
        ReplicaError::Wal(WalError::Missing { file }) => Ok((file, "is missing".to_owned())),
        ReplicaError::Disk(disk)
        | ReplicaError::Wal(WalError::Disk(disk))
        | ReplicaError::Snapshot(SnapshotError::Disk(disk))
            if is_damage(&disk.source) =>
        {
            let damage =
                if disk.is_missing() { "is missing".to_owned() } else { format!("is unreadable: {}", disk.source) };
            Ok((disk.path, damage))
        }
        error => Err(error),
    }
}

fn free_bytes(dir: &Path) -> Result<u64, DiskError> {
    let disk = rustix::fs::statvfs(dir).map_err(|errno| DiskError::new("stat", dir, io::Error::from(errno)))?;

    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

fn remedy(error: &RewriteError) -> String {
    format!(
        "the rewrite from memory has failed ({}). Do not restart this server before `minictl scrub` has repaired the \
         file, and save the datastore to another disk with `minictl store snapshot FILE`",
        with_causes(error)
    )
}
