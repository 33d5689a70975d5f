//! A datastore replica's settings, and the Raft configuration derived from them.

use crate::machine::Member;
use crate::metrics::StoreMetrics;
use crate::wal::{self, Identity};
use raft::{Config, ReadOnlyOption};

/// Settings of a replica.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The cluster and member ids.
    pub identity: Identity,
    /// Ticks without a message from the leader after which a member starts an election. With `random_elections` the
    /// member waits a random time, up to twice as long.
    pub election_ticks: usize,
    /// Whether the election timeout is random. The simulation test turns this off: its members' clocks already tick at
    /// different times.
    pub random_elections: bool,
    /// A snapshot is due after this many entries.
    pub snapshot_entries: u64,
    /// Maximum size of the applied entries that stay in memory for slow followers, in bytes.
    pub keep_bytes: u64,
    /// While a follower receives a snapshot, the leader keeps up to this many bytes of the entries after the snapshot.
    pub keep_for_snapshot_bytes: u64,
    /// How many messages of up to 1 MiB a leader sends to a follower that does not respond.
    pub unconfirmed_messages: usize,
    /// The timeout of proposals and reads, in ticks.
    pub timeout_ticks: u32,
    /// Write-ahead log options.
    pub wal: wal::Options,
    /// Measures how long snapshots take.
    pub metrics: StoreMetrics,
    /// A deliberate bug that the tests must detect.
    #[cfg(feature = "injected-bugs")]
    pub injected_bug: Option<InjectedBug>,
}

/// Deliberate bugs that the tests must detect.
#[cfg(feature = "injected-bugs")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InjectedBug {
    /// After a restart the member does not know which proposals were applied.
    DoubleApply,
    /// Snapshots lack Raft's configuration.
    NoConfState,
    /// Entries are acknowledged before they are durable.
    AckBeforeSync,
    /// A member serves a linearizable read from its own state, without asking a quorum whether that state is current.
    StaleRead,
    /// A member that has lost its data restarts under its old id. The simulation test injects this bug by skipping the
    /// empty data directory check in [`crate::first_start`].
    VoteWithoutData,
}

/// The timeout of proposals and reads, in ticks: 7 s, as in etcd (5 s plus two election timeouts).
pub(super) const TIMEOUT_TICKS: u32 = 70;

impl Settings {
    /// The default settings: a heartbeat at every tick of 100 ms, elections after 1 to 2 s.
    #[must_use]
    pub fn new(identity: Identity) -> Self {
        Self {
            identity,
            election_ticks: 10,
            random_elections: true,
            snapshot_entries: 100_000,
            keep_bytes: 64 << 20,
            keep_for_snapshot_bytes: 512 << 20,
            unconfirmed_messages: 256,
            timeout_ticks: TIMEOUT_TICKS,
            wal: wal::Options::default(),
            metrics: StoreMetrics::default(),
            #[cfg(feature = "injected-bugs")]
            injected_bug: None,
        }
    }

    /// Shrinks the buffers to suit a small quota, which stands for little memory. 0 is no quota.
    pub fn fit_quota(&mut self, quota_bytes: u64) {
        if quota_bytes == 0 {
            return;
        }

        self.keep_bytes = self.keep_bytes.min(quota_bytes / 8);
        self.keep_for_snapshot_bytes = self.keep_for_snapshot_bytes.min(quota_bytes / 2);
        let messages = usize::try_from((quota_bytes / 2) >> 20).unwrap_or(usize::MAX);
        self.unconfirmed_messages = self.unconfirmed_messages.min(messages.max(16));
    }
}

/// How a replica starts when its directory is empty.
#[derive(Debug, Clone)]
pub enum BootMode {
    /// As a member of a new cluster. The list contains all members and is the same on each of them.
    Members(Vec<Member>),
    /// As a member that was added to an existing cluster. The leader sends it the state.
    Join,
}

pub(super) fn raft_config(settings: &Settings, applied: u64) -> Config {
    let ticks = settings.election_ticks;
    Config {
        id: settings.identity.member_id,
        election_tick: ticks,
        heartbeat_tick: 1,
        min_election_tick: ticks,
        max_election_tick: if settings.random_elections { 2 * ticks } else { ticks + 1 },
        applied,
        // Large enough that a follower writes large records.
        max_size_per_msg: 1 << 20,
        max_inflight_msgs: settings.unconfirmed_messages,
        max_uncommitted_size: 64 << 20,
        max_committed_size_per_ready: 16 << 20,
        check_quorum: true,
        pre_vote: true,
        // With `true`, raft-rs 0.7.0 has a bug that the simulation test detects: it may add entries to an empty message
        // for a later index. The follower then acknowledges entries that it does not have. The replica combines
        // proposals into one message itself, so it does not need `batch_append`.
        batch_append: false,
        read_only_option: ReadOnlyOption::Safe,
        ..Config::default()
    }
}
