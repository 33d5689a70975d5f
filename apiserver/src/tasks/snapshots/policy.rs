//! Decides when a datastore snapshot is due, which ones to delete, and whether the datastore's history still extends
//! the newest one. No I/O.

use std::time::{Duration, SystemTime};

use minipod_proto::v1::Time;
use serde::{Deserialize, Serialize};

const AUTOMATIC_PREFIX: &str = "auto-";
const SCHEDULED_PREFIX: &str = "scheduled-";
/// The end of a snapshot's name. Each 0 stands for a digit.
const TIME_PATTERN: &str = "0000-00-00T000000Z.db";

/// Gives a new cluster time to create its built-in objects.
const FIRST_DELAY: Duration = Duration::from_secs(5);
/// The longest delay after a failure.
const RETRY: Duration = Duration::from_secs(60);
/// The interval for the largest datastores, in multiples of the shortest interval.
const LONGEST_INTERVAL: u32 = 12 * 60;
/// A restore raises the revision by this much, so a new datastore is far below it.
const RESTORED_REVISION: i64 = 1_000_000_000;
/// The total size limit for automatic snapshots. On a small disk, it is a twentieth of the disk size.
const BUDGET_BYTES: u64 = 2 << 30;
/// Free space reserved for the datastore's WAL. On a small disk, it is a tenth of the disk size.
const RESERVE_BYTES: u64 = 256 << 20;

/// When snapshots are due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Timing {
    /// At a fixed interval, whether or not anything has changed.
    Every(Duration),
    /// Only after a change. The interval grows with the age and the size of the datastore.
    Automatic {
        /// The interval between the first two snapshots.
        shortest: Duration,
    },
}

/// A point in the history of a datastore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Position {
    /// The cluster's id. A restore keeps it, and an empty datastore gets a new one.
    pub cluster: String,
    /// The id of the embedded datastore's raft cluster, which a restore changes. 0 for an etcd.
    pub raft_cluster: u64,
    pub revision: i64,
}

/// The content of `NAME.db.json`, which also marks a snapshot as the server's own. The file's checksum covers
/// this struct as JSON, so a new field must not be serialized while it has its default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Metadata {
    /// The snapshot's file name. A copy under another name belongs to the user.
    pub name: String,
    /// Orders the snapshots without a clock.
    pub sequence: u64,
    pub position: Position,
    /// See [`super::content::digest`].
    pub content: String,
    /// The SHA-256 of `NAME.db.keys`.
    pub keys_digest: String,
    /// The id of the key that encrypts the snapshot's Secrets.
    pub secrets_key: Option<u64>,
    /// The revision of the last key rotation.
    pub purge_revision: i64,
    /// Whether the datastore was ever observed at an older revision than this snapshot.
    pub is_ahead: bool,
}

/// A snapshot that an API server has saved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Snapshot {
    pub name: String,
    pub bytes: u64,
    pub modified: SystemTime,
    /// `None` for a scheduled snapshot whose metadata file is missing or damaged.
    pub metadata: Option<Metadata>,
}

impl Snapshot {
    pub fn sequence(&self) -> u64 {
        self.metadata.as_ref().map_or(0, |metadata| metadata.sequence)
    }

    /// Whether a new snapshot would add nothing.
    pub fn is_current(&self, now: &Position, content: &str) -> bool {
        self.is_of_raft_cluster(now) && self.metadata.as_ref().is_some_and(|metadata| metadata.content == content)
    }

    pub fn cluster(&self) -> Option<&str> {
        self.metadata.as_ref().map(|metadata| metadata.position.cluster.as_str())
    }

    fn is_of_raft_cluster(&self, now: &Position) -> bool {
        self.metadata.as_ref().is_some_and(|metadata| metadata.position.raft_cluster == now.raft_cluster)
    }

    pub fn is_automatic(&self) -> bool {
        self.name.starts_with(AUTOMATIC_PREFIX)
    }
}

impl Timing {
    pub(super) fn is_automatic(self) -> bool {
        matches!(self, Timing::Automatic { .. })
    }

    /// The delay after a failure.
    pub(super) fn retry(self) -> Duration {
        self.shortest().min(RETRY)
    }

    /// The delay after startup. The schedule continues from the newest snapshot, so that restarts add none.
    pub(super) fn initial_delay(self, newest: Option<&Snapshot>, position: &Position, now: SystemTime) -> Duration {
        match (self, newest) {
            (Timing::Every(_), None) => Duration::ZERO,
            (Timing::Every(_), Some(newest)) => self.remaining_after(newest, now),
            // Whatever the clock says, a server that keeps crashing saves nothing.
            (Timing::Automatic { shortest }, Some(newest)) if newest.is_of_raft_cluster(position) => {
                self.remaining_after(newest, now).max(shortest)
            }
            (Timing::Automatic { shortest }, _) => FIRST_DELAY.min(shortest),
        }
    }

    /// The minimum time between this snapshot and the next.
    pub(super) fn interval_after(self, newest: &Snapshot) -> Duration {
        if let Timing::Every(interval) = self {
            return interval;
        }

        let by_age = match newest.sequence() {
            0 | 1 => 1,
            2 => 5,
            3 => 15,
            4 => 30,
            _ => 60,
        };
        // A minute for each MiB limits the wear of flash storage.
        let by_size = u32::try_from(newest.bytes >> 20).unwrap_or(u32::MAX);

        self.shortest().saturating_mul(by_size.clamp(by_age, LONGEST_INTERVAL))
    }

    /// The delay after a check that has found no change.
    pub(super) fn idle_interval(self, newest: &Snapshot) -> Duration {
        self.shortest().max(self.interval_after(newest) / 12)
    }

    fn remaining_after(self, newest: &Snapshot, now: SystemTime) -> Duration {
        // A date in the future says nothing about the age.
        let age = now.duration_since(newest.modified).unwrap_or(Duration::MAX);

        self.interval_after(newest).saturating_sub(age)
    }

    fn shortest(self) -> Duration {
        match self {
            Timing::Every(shortest) | Timing::Automatic { shortest } => shortest,
        }
    }
}

pub(super) fn file_name(timing: Timing, sequence: u64, now: Time) -> String {
    let time = now.to_string().replace(':', "");

    match timing {
        Timing::Every(_) => format!("{SCHEDULED_PREFIX}{time}.db"),
        Timing::Automatic { .. } => format!("{AUTOMATIC_PREFIX}{sequence:06}-{time}.db"),
    }
}

/// Whether a name has exactly the form that [`file_name`] gives to a scheduled snapshot.
pub(super) fn is_scheduled_name(name: &str) -> bool {
    name.strip_prefix(SCHEDULED_PREFIX).is_some_and(is_time_and_suffix)
}

/// Whether a name has the form that [`file_name`] gives to any snapshot.
pub(super) fn is_server_name(name: &str) -> bool {
    let Some(rest) = name.strip_prefix(AUTOMATIC_PREFIX) else { return is_scheduled_name(name) };

    rest.split_once('-').is_some_and(|(sequence, time)| sequence.parse::<u64>().is_ok() && is_time_and_suffix(time))
}

fn is_time_and_suffix(text: &str) -> bool {
    text.replace(|letter: char| letter.is_ascii_digit(), "0") == TIME_PATTERN
}

/// How the datastore relates to its newest snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Continuity {
    /// It has the snapshot's history, or was restored on purpose.
    Continues,
    /// It has lost writes that the snapshot has.
    WentBack,
    /// It has started empty.
    Replaced,
}

pub(super) fn continuity(newest: &Metadata, now: &Position) -> Continuity {
    let then = &newest.position;
    let is_same_cluster = then.cluster == now.cluster;
    let is_restored = then.raft_cluster != now.raft_cluster && (is_same_cluster || now.revision >= RESTORED_REVISION);

    if is_restored {
        Continuity::Continues
    } else if !is_same_cluster {
        Continuity::Replaced
    } else if newest.is_ahead || now.revision < then.revision {
        Continuity::WentBack
    } else {
        Continuity::Continues
    }
}

/// The file system of the snapshots. Some network file systems report a size of 0.
#[derive(Debug, Clone, Copy)]
pub(super) struct DiskSpace {
    pub total_bytes: u64,
    pub free_bytes: u64,
}

impl DiskSpace {
    /// Whether a snapshot of this size may be written.
    pub fn has_space(self, bytes: u64, timing: Timing) -> bool {
        let tenth = self.total_bytes / 10;
        let left = self.free_bytes.saturating_sub(bytes);
        // A node evicts its pods when less than a tenth of its disk is free.
        let causes_evictions = timing.is_automatic() && self.free_bytes >= tenth && left < tenth;

        left >= RESERVE_BYTES.min(tenth) && !causes_evictions
    }

    fn budget_bytes(self) -> u64 {
        if self.total_bytes == 0 { BUDGET_BYTES } else { BUDGET_BYTES.min(self.total_bytes / 20) }
    }
}

/// The snapshots beyond the limits. `all` is sorted, oldest first. The newest always stays, and so do those of other
/// clusters. Automatic snapshots never displace scheduled ones.
pub(super) fn expired(all: &[Snapshot], timing: Timing, keep: usize, space: DiskSpace) -> Vec<&Snapshot> {
    let Some((newest, older)) = all.split_last() else { return Vec::new() };
    let candidates = older
        .iter()
        .rev()
        .filter(|old| old.cluster().is_none() || old.cluster() == newest.cluster())
        .filter(|old| old.is_automatic() || !timing.is_automatic());

    let mut bytes = newest.bytes;
    let mut expired = Vec::new();
    for (newer_count, old) in (1..).zip(candidates) {
        bytes = bytes.saturating_add(old.bytes);
        if newer_count >= keep || (timing.is_automatic() && bytes > space.budget_bytes()) {
            expired.push(old);
        }
    }

    expired
}

/// Whether the key rotation at `purge_revision` deletes a snapshot. One whose key the server has lost stays, because it
/// may be the only way to recover the Secrets.
pub(super) fn is_purged(old: &Snapshot, cluster: &str, purge_revision: i64, has_key: impl Fn(u64) -> bool) -> bool {
    let Some(metadata) = &old.metadata else { return false };

    old.is_automatic() && metadata.purge_revision < purge_revision && is_replaceable(metadata, cluster, has_key)
}

/// Whether a new snapshot of `cluster` can take the place of this one.
pub(super) fn is_replaceable(old: &Metadata, cluster: &str, has_key: impl Fn(u64) -> bool) -> bool {
    old.position.cluster == cluster && old.secrets_key.is_none_or(has_key)
}
