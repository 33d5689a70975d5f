//! The in-memory multi-version (MVCC) store: keys with their history, and leases. No clock, no I/O, no threads.
//!
//! Each write of a key adds a *version*. A removal adds a version too, the *tombstone*. Each transaction that writes
//! gets the next *revision*. A *compaction* drops the history before a revision.
//!
//! [`Store`] has two views of all versions: the revision log (`log`) in revision order, and an index by key (`index`).
//! The two views share the encoded bytes. Watches and snapshots read the log, ranges read the index. `txn` implements
//! writes, and `range` reads. Compaction has two steps: it rejects older revisions immediately, and [`Store::sweep`]
//! frees their memory incrementally. Clients cannot see the sweep's progress.
//!
//! A version that is no longer current waits in a queue (`superseded`) until a compaction makes it unreadable.
//! Meanwhile the module `compress` packs it with other such versions into a compressed `block`.

mod block;
pub mod bolt;
mod compact;
mod compress;
mod index;
mod log;
mod memory;
mod range;
mod snapshot;
mod superseded;
mod txn;
mod version;

pub use block::Decompressor;
pub use compact::PendingHash;
pub use compress::{CompressedVersions, CompressionJob};
pub use log::Versions;
pub use memory::MemoryUsage;
pub use range::{RangeResult, Scan};
pub use snapshot::{MAX_CHUNK_BYTES, Restore};
pub use version::{Revision, Version};

use crate::etcd_error::EtcdError;
use crate::lease::Leases;
use crate::wire::KeyValue;
use index::{History, Index};
use log::Log;
use std::collections::BTreeSet;
use superseded::{Garbage, SupersededQueue};

/// Estimated per-version overhead of the log and index entries, for quota accounting.
const VERSION_OVERHEAD_BYTES: u64 = 96;

/// The state of the store.
#[derive(Debug)]
pub struct Store {
    index: Index,
    log: Log,
    /// Versions that were replaced or removed in a later revision, each with that revision.
    replaced: SupersededQueue,
    /// Versions that are needed only for their own revision, so that any later compaction makes them unreadable:
    /// tombstones, and versions that were replaced or removed in their own transaction.
    short_lived: SupersededQueue,
    pub(crate) leases: Leases,
    /// The active etcd alarms, as (member id, type). Type 1 is NOSPACE and 2 is CORRUPT.
    alarms: BTreeSet<(u64, i32)>,
    revision: i64,
    compacted: i64,
    applied: u64,
    /// The encoded size of all versions in `log`.
    bytes: u64,
    /// The number of existing keys.
    keys: usize,
    /// A reused buffer for encoding versions.
    scratch: Vec<u8>,
    /// A deliberate bug that the tests must detect: a lease that was renewed in time expires anyway.
    #[cfg(feature = "injected-bugs")]
    pub expires_early: bool,
}

impl Default for Store {
    fn default() -> Self {
        Self {
            index: Index::default(),
            log: Log::default(),
            replaced: SupersededQueue::default(),
            short_lived: SupersededQueue::default(),
            leases: Leases::default(),
            alarms: BTreeSet::new(),
            revision: 1,
            compacted: -1,
            applied: 0,
            bytes: 0,
            keys: 0,
            scratch: Vec::new(),
            #[cfg(feature = "injected-bugs")]
            expires_early: false,
        }
    }
}

impl Store {
    /// The revision of the last change; 1 if there was none.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The oldest revision that can be read; −1 if nothing was compacted.
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// The index of the last Raft entry that is part of the state.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    pub(crate) fn set_applied(&mut self, index: u64) {
        self.applied = index;
    }

    /// The size of the state for the quota, in bytes: the uncompressed size of all retained versions, plus an estimated
    /// overhead for each.
    pub fn bytes(&self) -> u64 {
        self.bytes + self.log.len() as u64 * VERSION_OVERHEAD_BYTES
    }

    /// The number of retained versions.
    pub fn versions(&self) -> usize {
        self.log.len()
    }

    /// The number of existing keys.
    pub fn keys(&self) -> usize {
        self.keys
    }

    /// The versions from revision `main` on, in order. Versions before the compacted revision may be missing.
    pub fn history(&self, main: i64) -> Versions<'_> {
        self.log.from(main)
    }

    /// The version of `key` at revision `main`; `None` if the key did not exist then or that version is no longer kept.
    pub fn at(&self, key: &[u8], main: i64, blocks: &mut Decompressor) -> Option<Version> {
        let history = self.index.get(key)?;
        let latest = history.latest();
        let version =
            if latest.at.main <= main { latest.clone() } else { self.log.get(history.older_at(main)?)?.open(blocks) };
        (!version.is_tombstone).then_some(version)
    }

    fn current(&self, key: &[u8]) -> Option<&Version> {
        self.index.get(key).map(History::latest).filter(|version| !version.is_tombstone)
    }

    /// The leases.
    pub fn leases(&self) -> &Leases {
        &self.leases
    }

    /// The active etcd alarms, as (member id, type). Type 1 is NOSPACE and 2 is CORRUPT.
    pub fn alarms(&self) -> impl Iterator<Item = (u64, i32)> {
        self.alarms.iter().copied()
    }

    /// Raises or clears an alarm. Returns whether that changed anything.
    pub fn set_alarm(&mut self, member: u64, kind: i32, raised: bool) -> bool {
        if raised { self.alarms.insert((member, kind)) } else { self.alarms.remove(&(member, kind)) }
    }

    /// Whether any member has raised the NOSPACE alarm. The store then rejects puts and new leases.
    pub fn has_no_space_alarm(&self) -> bool {
        self.alarms.iter().any(|(_, kind)| *kind == 1)
    }

    /// Writes a key at `at`. `lease` must be 0 or the id of an existing lease.
    fn put(&mut self, at: Revision, key: &[u8], value: &[u8], lease: i64) {
        let (create_revision, version) = match self.current(key) {
            Some(previous) => {
                let previous = previous.kv();
                (previous.create_revision, previous.version + 1)
            }
            None => (at.main, 1),
        };
        let kv = KeyValue { key, create_revision, mod_revision: at.main, version, value, lease };
        let version = Version::new(at, false, &kv, &mut self.scratch);
        self.append(version, &kv);
    }

    /// Removes an existing key at `at`.
    fn remove(&mut self, at: Revision, key: &[u8]) {
        let kv = KeyValue { key, mod_revision: at.main, ..KeyValue::default() };
        let version = Version::new(at, true, &kv, &mut self.scratch);
        self.append(version, &kv);
    }

    /// Adds a version to the log, the index and the leases. The version must be newer than all others.
    fn append(&mut self, version: Version, kv: &KeyValue<'_>) {
        let at = version.at;
        let garbage = |dead_from, version: &Version| {
            let len = u32::try_from(version.encoded().len()).unwrap_or(u32::MAX);
            Garbage { dead_from, at: version.at, len }
        };
        let tombstone_garbage = garbage(at.main + 1, &version);
        self.bytes += version.encoded().len() as u64;

        let is_tombstone = version.is_tombstone;
        self.log.push(version.clone());
        let previous = self.index.append(kv.key, version).filter(|previous| !previous.is_tombstone);
        match (previous.is_some(), is_tombstone) {
            (false, false) => self.keys += 1,
            (true, true) => self.keys = self.keys.saturating_sub(1),
            _ => {}
        }

        let old_lease = match previous {
            Some(previous) => {
                if previous.at.main < at.main {
                    self.replaced.push(garbage(at.main, &previous));
                } else {
                    self.short_lived.push(garbage(at.main + 1, &previous));
                }
                previous.kv().lease
            }
            None => 0,
        };

        // The tombstone must be queued after the version that it replaces, because the sweep frees versions in queue
        // order. If the sweep freed the tombstone first, the key would reappear.
        if is_tombstone {
            self.short_lived.push(tombstone_garbage);
        }
        if old_lease != kv.lease {
            self.leases.detach(old_lease, kv.key);
            self.leases.attach(kv.lease, kv.key);
        }
    }

    /// Checks that a revision can be read.
    fn check_revision(&self, revision: i64, current: i64) -> Result<(), EtcdError> {
        if revision > current {
            return Err(EtcdError::FutureRevision);
        }
        if revision > 0 && revision < self.compacted {
            return Err(EtcdError::Compacted);
        }
        Ok(())
    }
}
