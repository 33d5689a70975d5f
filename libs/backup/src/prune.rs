//! Frees the space of deleted snapshots.
//!
//! rustic reads directories with several threads when it plans. If one read fails, the other threads panic, which ends
//! a daemon. So this module first reads every directory itself, and then lets no read of the plan fail.

use std::{
    sync::{
        Arc,
        mpsc::{self, SyncSender},
    },
    thread,
    time::Duration,
};

use bytes::Bytes;
use rustic_core::{BytesList, FileType, Id, PruneOptions, PrunePlan, ReadBackend, RusticResult, WriteBackend};

use crate::{
    backend::Backend,
    damage,
    error::{Context, Error},
    repository::Repository,
};

const RETRY_PAUSE: Duration = Duration::from_secs(60);

impl Repository {
    /// Marks the packs that no snapshot needs, and deletes those that have had the mark for 23 hours.
    ///
    /// Do not call it while a backup writes to this repository. That backup may use a pack that gets the mark, and then
    /// cannot be restored until the next call takes the mark away.
    pub fn prune(&self) -> Result<(), Error> {
        let prune = || {
            self.check_directories()?;
            let plan = self.plan()?;
            self.opened()?.prune(&PruneOptions::default(), plan).context("rewrite packs")
        };
        prune().context("prune the repository")
    }

    fn check_directories(&self) -> Result<(), Error> {
        let indexed = self.opened()?.to_indexed_ids().context("read the index")?;
        let snapshots = indexed.get_all_snapshots().context("read the snapshots")?;
        damage::check_directories(&indexed, snapshots.iter().map(|snapshot| snapshot.tree).collect())
    }

    /// After a failed read this returns at once. The planning thread goes on when the storage is back; it only reads.
    fn plan(&self) -> Result<PrunePlan, Error> {
        // Only the first outcome counts.
        let (outcome, receiver) = mpsc::sync_channel(1);
        let opened = self.opened_with(Patient { backend: self.backend(), outcome: outcome.clone() }, Arc::default())?;
        let plan = move || drop(outcome.try_send(opened.prune_plan(&PruneOptions::default()).context("plan")));
        thread::Builder::new().spawn(plan).context("start a thread")?;
        receiver.recv().context("plan")?
    }
}

/// Reports a failed read of a blob as the outcome of the plan, and repeats the read until it succeeds.
struct Patient {
    backend: Backend,
    outcome: SyncSender<Result<PrunePlan, Error>>,
}

impl ReadBackend for Patient {
    fn location(&self) -> String {
        self.backend.location()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        self.backend.list_with_size(kind)
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        self.backend.read_full(kind, id)
    }

    fn read_partial(&self, kind: FileType, id: &Id, is_tree: bool, offset: u32, length: u32) -> RusticResult<Bytes> {
        loop {
            match self.backend.read_partial(kind, id, is_tree, offset, length) {
                Ok(blob) => return Ok(blob),
                Err(error) => drop(self.outcome.try_send(Err(Error::of(&error)))),
            }
            thread::sleep(RETRY_PAUSE);
        }
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        self.backend.warmup_path(kind, id)
    }
}

impl WriteBackend for Patient {
    fn write_bytes(&self, _kind: FileType, _id: &Id, _is_tree: bool, _content: BytesList) -> RusticResult<()> {
        Err(Error::new("a plan must not write").into_rustic())
    }

    fn remove(&self, _kind: FileType, _id: &Id, _is_tree: bool) -> RusticResult<()> {
        Err(Error::new("a plan must not remove").into_rustic())
    }
}
