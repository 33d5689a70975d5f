//! etcd leases. A lease has a time to live (TTL), and the datastore removes the keys of a lease that no client renews
//! in time. [`Leases`] is part of the replicated state and has no clock. [`LeaseTimers`] decides when leases expire,
//! and every member has its own.
//!
//! Grants, renewals and revocations are Raft log entries, so every member knows them. A member starts its own countdown
//! when it applies a grant or a renewal. Only the leader acts when a countdown reaches zero: it proposes to remove the
//! lease. The proposal carries the lease's *epoch*, a number that changes with every renewal. A renewal that is applied
//! first gives the lease a new epoch, and the proposal then does nothing.
//!
//! A *checkpoint* is a log entry with a lease's remaining time. A new leader counts down from that time. The entry
//! carries the last epoch that the leader knew, so it does not shorten a lease that was renewed in the meantime.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

/// The longest time to live, in seconds (etcd's limit).
pub const MAX_TTL_S: i64 = 9_000_000_000;

/// The shortest time to live, in seconds: etcd's default of one and a half election timeouts, rounded up. Shorter TTLs
/// are raised to it.
pub const MIN_TTL_S: i64 = 2;

/// An id that no lease has.
const NO_LEASE: i64 = 0;

/// One lease.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lease {
    /// The granted time to live, in seconds.
    pub ttl: i64,
    /// The remaining time at the last checkpoint, in seconds; 0 if there was none since the last renewal.
    pub remaining: i64,
    /// Increases with every renewal and checkpoint.
    pub epoch: u64,
    /// The keys that are removed with the lease.
    pub keys: BTreeSet<Box<[u8]>>,
}

/// All leases.
#[derive(Debug, Clone, Default)]
pub struct Leases {
    leases: BTreeMap<i64, Lease>,
    /// The highest epoch that any lease has had. Epochs are never reused, so the expiry timers recognise a lease that
    /// was granted again under an old id.
    last_epoch: u64,
}

impl Leases {
    /// One lease.
    pub fn get(&self, id: i64) -> Option<&Lease> {
        self.leases.get(&id)
    }

    /// All leases, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = (i64, &Lease)> {
        self.leases.iter().map(|(id, lease)| (*id, lease))
    }

    /// The number of leases.
    #[must_use]
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Whether there are no leases.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// The highest epoch that any lease has had. It is part of the replicated state, because proposals refer to epochs.
    pub fn last_epoch(&self) -> u64 {
        self.last_epoch
    }

    pub(crate) fn set_last_epoch(&mut self, last_epoch: u64) {
        self.last_epoch = last_epoch;
    }

    pub(crate) fn restore(&mut self, id: i64, lease: Lease) {
        self.leases.insert(id, lease);
    }

    /// Adds a lease and gives it a new epoch.
    pub fn insert(&mut self, id: i64, lease: Lease) {
        self.last_epoch += 1;
        self.leases.insert(id, Lease { epoch: self.last_epoch, ..lease });
    }

    /// Removes a lease.
    pub fn remove(&mut self, id: i64) -> Option<Lease> {
        self.leases.remove(&id)
    }

    /// Resets a lease to its full TTL and assigns it a new epoch. Returns the TTL in seconds, or `None` if the lease
    /// does not exist.
    pub fn renew(&mut self, id: i64) -> Option<i64> {
        let lease = self.leases.get_mut(&id)?;
        self.last_epoch += 1;
        lease.epoch = self.last_epoch;
        lease.remaining = 0;
        Some(lease.ttl)
    }

    /// Applies the pairs of [`DueLeases::checkpoint_numbers`]. It records the remaining seconds of each lease, so that
    /// a restart or leader change does not reset the lease to its full TTL.
    pub fn checkpoint(&mut self, pairs: impl IntoIterator<Item = [i64; 2]>) {
        // Entries written by versions before 0.1.2 carry no epoch.
        let mut known_epoch = u64::MAX;
        for [id, number] in pairs {
            if id == NO_LEASE {
                known_epoch = number as u64;
            } else if let Some(lease) = self.leases.get_mut(&id) {
                if lease.epoch <= known_epoch {
                    lease.remaining = number.clamp(1, lease.ttl);
                }
                // A renewed lease gets a new epoch too, as on a member of an older version. Members with different
                // epochs would disagree about an expiry.
                self.last_epoch += 1;
                lease.epoch = self.last_epoch;
            }
        }
    }

    pub(crate) fn attach(&mut self, id: i64, key: &[u8]) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.keys.insert(key.into());
        }
    }

    pub(crate) fn detach(&mut self, id: i64, key: &[u8]) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.keys.remove(key);
        }
    }
}

/// One member's lease expiry timers. The caller supplies the current time.
#[derive(Debug, Default)]
pub struct LeaseTimers {
    countdowns: HashMap<i64, Countdown>,
    /// The Raft term in which this member is the leader; `None` if it is not the leader. A new term restarts all
    /// countdowns.
    term: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
struct Countdown {
    epoch: u64,
    end: Instant,
}

/// The lease expiries and checkpoints that the leader should propose.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DueLeases {
    /// The ids of expired leases, each with the epoch that has expired.
    pub expired: Vec<(i64, u64)>,
    /// The ids of leases that need a checkpoint, each with its remaining time in seconds.
    pub checkpoints: Vec<(i64, i64)>,
    /// The [last epoch](Leases::last_epoch) at the time of the decision; 0 without checkpoints.
    last_epoch: u64,
}

impl DueLeases {
    /// The payload of the checkpoint log entry; empty if no checkpoint is due. The first pair carries the last epoch at
    /// the time of the decision under an unused lease id, so that members on older versions skip it.
    #[must_use]
    pub fn checkpoint_numbers(&self) -> Vec<[i64; 2]> {
        if self.checkpoints.is_empty() {
            return Vec::new();
        }
        let checkpoints = self.checkpoints.iter().map(|(id, left)| [*id, *left]);
        std::iter::once([NO_LEASE, self.last_epoch as i64]).chain(checkpoints).collect()
    }
}

/// The lease checkpoint interval. A lease with a shorter time to live gets no checkpoints. Without checkpoints, each
/// leader change would reset a long lease to its full TTL.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(300);

/// Maximum number of leases in a proposal. It limits the size of the log entry, and the number of keys that one
/// revision removes.
const MAX_LEASES_PER_PROPOSAL: usize = 1_000;

impl LeaseTimers {
    /// Starts the countdowns of new and renewed leases, and removes those of leases that no longer exist.
    pub fn observe(&mut self, leases: &Leases, now: Instant) {
        if self.countdowns.len() > leases.leases.len() {
            self.countdowns.retain(|id, _| leases.get(*id).is_some());
        }
        for (id, lease) in leases.iter() {
            self.observe_one(id, lease, now);
        }
    }

    /// Starts the countdown of one lease if it is new or was renewed.
    pub fn observe_one(&mut self, id: i64, lease: &Lease, now: Instant) {
        let fresh = Countdown { epoch: lease.epoch, end: expiry_of(lease, now) };
        let countdown = self.countdowns.entry(id).or_insert(fresh);
        if countdown.epoch != lease.epoch {
            *countdown = fresh;
        }
    }

    /// Updates the countdowns and returns the proposals that are due. The caller must be the leader in `term`. A new
    /// leader restarts all countdowns, because clients could not renew their leases during the election.
    pub fn due(&mut self, leases: &Leases, term: u64, now: Instant) -> DueLeases {
        if self.term != Some(term) {
            self.term = Some(term);
            self.countdowns.clear();
        }

        self.observe(leases, now);
        let mut due = DueLeases::default();
        for (id, lease) in leases.iter() {
            let Some(countdown) = self.countdowns.get(&id) else { continue };
            if countdown.end <= now {
                if due.expired.len() < MAX_LEASES_PER_PROPOSAL {
                    due.expired.push((id, countdown.epoch));
                }
            } else {
                let left = countdown.end - now;
                let stored_s = if lease.remaining > 0 { lease.remaining } else { lease.ttl };
                if left + CHECKPOINT_EVERY < Duration::from_secs(stored_s.unsigned_abs())
                    && due.checkpoints.len() < MAX_LEASES_PER_PROPOSAL
                {
                    due.checkpoints.push((id, left.as_secs() as i64 + 1));
                    due.last_epoch = leases.last_epoch;
                }
            }
        }

        due
    }

    /// Records that this member is not the leader any more.
    pub fn step_down(&mut self) {
        self.term = None;
    }

    /// The remaining time of a lease in whole seconds; `None` if this member has no countdown for the lease's current
    /// epoch.
    pub fn remaining_s(&self, id: i64, lease: &Lease, now: Instant) -> Option<i64> {
        let countdown = self.countdowns.get(&id).filter(|countdown| countdown.epoch == lease.epoch)?;
        Some(countdown.end.saturating_duration_since(now).as_secs() as i64)
    }
}

fn expiry_of(lease: &Lease, now: Instant) -> Instant {
    let seconds = if lease.remaining > 0 { lease.remaining } else { lease.ttl };
    // 9,000,000,000 seconds (285 years) fit into every clock that counts nanoseconds in 64 bits.
    let left = Duration::from_secs(seconds.clamp(0, MAX_TTL_S).unsigned_abs());
    now.checked_add(left).unwrap_or(now)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(ttl: i64) -> Lease {
        Lease { ttl, ..Lease::default() }
    }

    #[test]
    fn a_lease_expires_after_its_ttl_and_not_before() {
        let mut leases = Leases::default();
        let mut clock = LeaseTimers::default();
        let start = Instant::now();
        leases.insert(7, lease(10));
        leases.insert(8, lease(20));
        assert_eq!(clock.due(&leases, 1, start), DueLeases::default());
        assert_eq!(clock.due(&leases, 1, start + Duration::from_millis(9_999)).expired, []);
        assert_eq!(clock.due(&leases, 1, start + Duration::from_secs(10)).expired, [(7, 1)]);

        leases.renew(7);
        assert_eq!(clock.due(&leases, 1, start + Duration::from_secs(11)).expired, [], "renewed in time");
        assert_eq!(clock.due(&leases, 1, start + Duration::from_secs(21)).expired, [(7, 3), (8, 2)]);
    }

    #[test]
    fn a_new_leader_resets_the_ttl_of_every_lease() {
        let mut leases = Leases::default();
        let mut clock = LeaseTimers::default();
        let start = Instant::now();
        leases.insert(7, lease(10));
        clock.observe(&leases, start);
        assert_eq!(clock.due(&leases, 2, start + Duration::from_secs(10)).expired, []);
        assert_eq!(clock.due(&leases, 2, start + Duration::from_secs(19)).expired, []);
        assert_eq!(clock.due(&leases, 2, start + Duration::from_secs(20)).expired, [(7, 1)]);
    }

    #[test]
    fn long_leases_resume_from_their_checkpoint_after_a_restart() {
        let mut leases = Leases::default();
        let mut clock = LeaseTimers::default();
        let start = Instant::now();
        leases.insert(7, lease(1_000));
        clock.due(&leases, 1, start);
        assert_eq!(clock.due(&leases, 1, start + Duration::from_secs(300)).checkpoints, []);

        let due = clock.due(&leases, 1, start + Duration::from_secs(400));
        assert_eq!(due.checkpoints, [(7, 601)]);
        leases.checkpoint(due.checkpoint_numbers());
        let mut restarted = LeaseTimers::default();
        restarted.observe(&leases, start);
        assert_eq!(restarted.remaining_s(7, leases.get(7).unwrap(), start), Some(601));
    }

    /// Leases 7, 8 and 9 with a TTL of 1,000 s, and the checkpoints proposed after 400 s. Before these are applied,
    /// lease 8 is renewed and lease 9 is granted again.
    fn overtaken_checkpoints() -> (Leases, Vec<[i64; 2]>) {
        let mut leases = Leases::default();
        let mut clock = LeaseTimers::default();
        let start = Instant::now();
        for id in [7, 8, 9] {
            leases.insert(id, lease(1_000));
        }

        clock.due(&leases, 1, start);
        let numbers = clock.due(&leases, 1, start + Duration::from_secs(400)).checkpoint_numbers();
        leases.renew(8);
        leases.remove(9);
        leases.insert(9, lease(1_000));
        (leases, numbers)
    }

    #[test]
    fn a_checkpoint_shortens_no_renewed_lease_even_if_the_leader_dies_then() {
        let (mut leases, numbers) = overtaken_checkpoints();
        leases.checkpoint(numbers);
        let mut next_leader = LeaseTimers::default();
        let start = Instant::now();
        next_leader.due(&leases, 2, start);
        let left: Vec<_> = leases.iter().map(|(id, lease)| next_leader.remaining_s(id, lease, start)).collect();
        assert_eq!(left, [Some(601), Some(1_000), Some(1_000)]);
    }

    #[test]
    fn a_checkpoint_without_an_epoch_keeps_its_effect_and_gives_the_same_epochs() {
        let (mut new, numbers) = overtaken_checkpoints();
        let mut old = new.clone();
        old.checkpoint(numbers[1..].iter().copied());
        new.checkpoint(numbers);
        assert_eq!(old.iter().map(|(_, lease)| lease.remaining).collect::<Vec<_>>(), [601; 3]);
        let epochs = |leases: &Leases| leases.iter().map(|(_, lease)| lease.epoch).collect::<Vec<_>>();
        assert_eq!((epochs(&new), new.last_epoch()), (epochs(&old), old.last_epoch()));
    }
}
