//! Tracks datastore quota usage. When the datastore is nearly full, the API server rejects new objects, so that enough
//! space remains to update and delete existing ones.
//!
//! A datastore that has exhausted its quota rejects every put, and deleting a pod needs several (the
//! `deletionTimestamp`, the status, and the node's resource usage record). So the last 5% of the quota is reserved for
//! updates and deletions.

use std::{
    mem::discriminant,
    sync::{
        PoisonError, RwLock,
        atomic::{AtomicU64, Ordering},
    },
};

use minipod_proto::quantity::Quantity;
use minipod_store::remote::MemberStatus;

use crate::{ADVICE, ETCD_ADVICE};

/// The reserve for changes and deletions: the quota divided by this number.
const RESERVE_DIVISOR: u64 = 20;
/// The reserve for etcd's file size: the quota divided by this number. etcd reuses free pages before it grows the file,
/// so a large file matters only when very little quota is left.
const FILE_RESERVE_DIVISOR: u64 = 100;

/// How much space the datastore has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum StoreSpace {
    /// Enough, or unknown.
    #[default]
    Enough,
    /// Only the reserve for changes and deletions is left.
    Scarce {
        /// Advice for the user.
        advice: &'static str,
        /// Bytes in use.
        used_bytes: u64,
        /// The quota in bytes.
        quota_bytes: u64,
    },
    /// No space is left. The datastore rejects all writes.
    None {
        /// Advice for the user.
        advice: &'static str,
    },
}

/// Derives the datastore's space from the status of its members. The datastore counts as full if any one member is
/// full.
pub fn evaluate<'a>(statuses: impl IntoIterator<Item = &'a MemberStatus>) -> StoreSpace {
    let mut space = StoreSpace::Enough;
    for member in statuses {
        let advice = if member.is_minipod_store() { ADVICE } else { ETCD_ADVICE };
        if member.alarms.iter().any(|alarm| alarm.kind == "NOSPACE") {
            return StoreSpace::None { advice };
        }

        let MemberStatus { size_bytes, used_bytes, quota_bytes, .. } = *member;
        if quota_bytes == 0 {
            continue;
        }

        if !member.is_minipod_store() && size_bytes >= quota_bytes - quota_bytes / FILE_RESERVE_DIVISOR {
            space = StoreSpace::Scarce { advice, used_bytes: size_bytes, quota_bytes };
        } else if used_bytes >= quota_bytes - quota_bytes / RESERVE_DIVISOR {
            space = StoreSpace::Scarce { advice, used_bytes, quota_bytes };
        }
    }

    space
}

impl StoreSpace {
    /// Why growth is refused, with advice.
    pub(crate) fn refusal(self) -> Option<String> {
        match self {
            StoreSpace::Enough => None,
            StoreSpace::Scarce { advice, used_bytes, quota_bytes } => Some(format!(
                "the datastore is nearly full ({} of {}), and what is left is kept for changes and deletions: {advice}",
                amount(used_bytes),
                amount(quota_bytes)
            )),
            StoreSpace::None { advice } => Some(format!("the datastore is full, nothing can be written: {advice}")),
        }
    }
}

/// The last known free space of the datastore and of this server's memory, shared by everything that creates objects.
#[derive(Debug, Default)]
pub struct SpaceMonitor {
    space: RwLock<StoreSpace>,
    /// The smallest quota of the members; 0 if none is known.
    smallest_quota: AtomicU64,
    /// This server's memory budget while it is nearly used up, and otherwise 0.
    exhausted_budget: AtomicU64,
}

impl SpaceMonitor {
    /// Records the status of the datastore's members.
    pub fn record(&self, statuses: &[MemberStatus]) {
        let quotas = statuses.iter().map(|member| member.quota_bytes).filter(|quota| *quota > 0);
        self.smallest_quota.store(quotas.min().unwrap_or(0), Ordering::Relaxed);
        self.set(evaluate(statuses));
    }

    /// Records the current space, and logs it if it has changed.
    pub fn set(&self, space: StoreSpace) {
        let before = std::mem::replace(&mut *self.space.write().unwrap_or_else(PoisonError::into_inner), space);
        if discriminant(&before) != discriminant(&space) {
            match space.refusal() {
                Some(reason) => tracing::warn!("{reason}"),
                None => tracing::info!("the datastore has room"),
            }
        }
    }

    /// Records whether this server has nearly used up its memory budget, and logs a change.
    pub fn set_memory(&self, budget_bytes: u64, is_exhausted: bool) {
        let now = if is_exhausted { budget_bytes } else { 0 };
        if self.exhausted_budget.swap(now, Ordering::Relaxed) != now {
            match self.memory_refusal() {
                Some(reason) => tracing::warn!("{reason}"),
                None => tracing::info!("the API server has enough memory again"),
            }
        }
    }

    pub(crate) fn smallest_quota(&self) -> u64 {
        self.smallest_quota.load(Ordering::Relaxed)
    }

    pub(crate) fn memory_refusal(&self) -> Option<String> {
        let budget_bytes = self.exhausted_budget.load(Ordering::Relaxed);
        (budget_bytes > 0).then(|| {
            format!(
                "the API server's memory budget of {} is nearly full, and what is left is kept for changes and \
                 deletions: delete what is not needed, or restart the API server with more memory",
                amount(budget_bytes)
            )
        })
    }

    /// A description with advice, if the datastore or this server's memory is full or nearly full.
    pub fn unhealthy_reason(&self) -> Option<String> {
        self.space.read().unwrap_or_else(PoisonError::into_inner).refusal().or_else(|| self.memory_refusal())
    }
}

fn amount(bytes: u64) -> String {
    // Large amounts are rounded down to mebibytes, so that they stay readable.
    let rounded = if bytes >= 1 << 20 { bytes >> 20 << 20 } else { bytes };
    Quantity::from_size(rounded).to_string()
}

#[cfg(test)]
mod tests {
    use minipod_store::remote::Alarm;

    use super::*;

    fn status_of(member_id: u64, used_bytes: u64, quota_bytes: u64) -> MemberStatus {
        let version = "3.5.13+minipod".to_owned();
        MemberStatus { member_id, used_bytes, quota_bytes, version, ..MemberStatus::default() }
    }

    /// An etcd member with half of its file in use.
    fn etcd(size_bytes: u64, quota_bytes: u64) -> MemberStatus {
        let used_bytes = size_bytes / 2;
        MemberStatus { member_id: 7, size_bytes, used_bytes, quota_bytes, ..MemberStatus::default() }
    }

    #[test]
    fn the_fullest_member_determines_the_free_space() {
        let full =
            MemberStatus { alarms: vec![Alarm { member_id: 1, kind: "NOSPACE".into() }], ..status_of(2, 1, 100) };
        let corrupt =
            MemberStatus { alarms: vec![Alarm { member_id: 1, kind: "CORRUPT".into() }], ..status_of(2, 1, 100) };
        let scarce = StoreSpace::Scarce { advice: ADVICE, used_bytes: 95, quota_bytes: 100 };
        let alarmed = MemberStatus { alarms: full.alarms.clone(), ..etcd(40, 100) };

        for (what, members, space) in [
            ("nobody answers", vec![], StoreSpace::Enough),
            ("room", vec![status_of(1, 94, 100)], StoreSpace::Enough),
            ("little room", vec![status_of(1, 95, 100)], scarce),
            ("one of three", vec![status_of(1, 10, 100), status_of(2, 95, 100), status_of(3, 10, 100)], scarce),
            ("no limit", vec![status_of(1, 1 << 50, 0)], StoreSpace::Enough),
            ("an alarm", vec![status_of(1, 95, 100), full], StoreSpace::None { advice: ADVICE }),
            ("an etcd with free pages", vec![etcd(98, 100)], StoreSpace::Enough),
            (
                "an etcd's file",
                vec![etcd(99, 100)],
                StoreSpace::Scarce { advice: ETCD_ADVICE, used_bytes: 99, quota_bytes: 100 },
            ),
            ("an etcd's alarm", vec![alarmed], StoreSpace::None { advice: ETCD_ADVICE }),
            ("another alarm", vec![corrupt], StoreSpace::Enough),
        ] {
            assert_eq!(evaluate(&members), space, "{what}");
        }
    }

    #[test]
    fn the_unhealthy_reason_includes_usage_and_advice() {
        let space = SpaceMonitor::default();
        assert_eq!(space.unhealthy_reason(), None);
        space.set(StoreSpace::Scarce { advice: ADVICE, used_bytes: 1_992_294_400, quota_bytes: 2 << 30 });
        let message = space.unhealthy_reason().expect("a reason");
        assert!(message.contains("(1900Mi of 2Gi)") && message.contains("--store-quota"), "{message}");
        space.set(StoreSpace::None { advice: ETCD_ADVICE });
        assert!(space.unhealthy_reason().expect("a reason").contains("nothing can be written"));
        space.set(StoreSpace::Enough);
        assert_eq!(space.unhealthy_reason(), None);
        space.set_memory(256 << 20, true);
        assert!(space.unhealthy_reason().expect("a reason").contains("memory budget of 256Mi"));
    }
}
