//! Automatic compaction, which removes old revisions from the datastore's MVCC history. [`Compactor`] decides when to
//! compact and to which revision, and [`run_compaction_loop`] does it.

use crate::machine::Replicator;
use crate::state::{CommandKind, SharedState, request_command};
use etcd_client::proto::PbCompactionRequest;
use prost::Message as _;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How much history is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Retention {
    /// All history.
    #[default]
    All,
    /// This many revisions.
    Revisions(i64),
    /// All revisions that were current within this period.
    Time(Duration),
}

/// The maximum check interval. etcd checks less often in its revision mode, but with frequent checks each compaction is
/// smaller.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// With [`Retention::Time`], the number of checks per retention period. The interval is clamped between 100 ms and
/// `CHECK_INTERVAL`. Each check records the current revision.
const SAMPLES: u32 = 10;

/// Decides when to compact, and up to which revision.
#[derive(Debug)]
pub struct Compactor {
    retention: Retention,
    /// Past revisions, each with a time at which it was the current revision, oldest first. Samples that are older than
    /// the retention time are removed.
    samples: VecDeque<(Instant, i64)>,
    /// The revision up to which the history is no longer needed.
    target: i64,
}

impl Compactor {
    /// A compactor without any history.
    #[must_use]
    pub const fn new(retention: Retention) -> Self {
        Self { retention, samples: VecDeque::new(), target: 0 }
    }

    /// The check interval.
    #[must_use]
    pub fn interval(&self) -> Duration {
        match self.retention {
            Retention::Time(time) => (time / SAMPLES).clamp(Duration::from_millis(100), CHECK_INTERVAL),
            Retention::All | Retention::Revisions(_) => CHECK_INTERVAL,
        }
    }

    /// Returns the revision to compact to, given the store's `revision` and the revision of its last compaction. `None`
    /// if there is nothing new to compact. A failed compaction is therefore retried.
    pub fn next_target(&mut self, now: Instant, revision: i64, compacted: i64) -> Option<i64> {
        let target = match self.retention {
            Retention::All => return None,
            Retention::Revisions(keep) => revision - keep,
            Retention::Time(time) => {
                self.samples.push_back((now, revision));
                let mut target = 0;
                while let Some((sampled_at, sample)) = self.samples.front().copied()
                    && now.saturating_duration_since(sampled_at) >= time
                {
                    target = sample;
                    self.samples.pop_front();
                }
                target
            }
        };
        self.target = self.target.max(target);
        (self.target > compacted.max(0)).then_some(self.target)
    }
}

/// Compacts according to `retention` whenever this member is the leader. Never returns.
pub async fn run_compaction_loop<R: Replicator>(replicator: R, shared: Arc<SharedState>, retention: Retention) {
    let mut compactor = Compactor::new(retention);
    let mut tick = tokio::time::interval(compactor.interval());
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let (revision, status) = (shared.read().revision(), replicator.status());
        let compacted = shared.read().compacted();

        // Followers also record samples, so that a member knows the past revisions when it becomes the leader.
        let Some(target) = compactor.next_target(Instant::now(), revision, compacted) else { continue };
        if status.leader_id != status.member_id {
            continue;
        }

        let request = PbCompactionRequest { revision: target, physical: false };
        match replicator.propose(request_command(CommandKind::Compact, &request.encode_to_vec())).await {
            Ok(_) => tracing::info!(revision = target, "compacted the history"),
            Err(error) => tracing::warn!(%error, revision = target, "compact the history"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_configured_number_of_revisions() {
        let mut compactor = Compactor::new(Retention::Revisions(100));
        let now = Instant::now();
        let mut compacted = -1;
        for (revision, target) in [(50, None), (100, None), (150, Some(50)), (150, None), (151, Some(51)), (151, None)]
        {
            assert_eq!(compactor.next_target(now, revision, compacted), target, "at {revision}");
            compacted = target.unwrap_or(compacted);
        }
    }

    #[test]
    fn keeps_revisions_within_the_retention_period() {
        let mut compactor = Compactor::new(Retention::Time(Duration::from_secs(10)));
        let start = Instant::now();
        let mut compacted = -1;
        for (second, revision, target) in [
            (0, 10, None),
            (5, 20, None),
            (9, 30, None),
            (10, 40, Some(10)),
            (11, 41, None),
            (19, 50, Some(30)),
            (40, 50, Some(50)),
            (60, 50, None),
        ] {
            assert_eq!(
                compactor.next_target(start + Duration::from_secs(second), revision, compacted),
                target,
                "after {second} s"
            );
            compacted = target.unwrap_or(compacted);
        }

        assert!(compactor.samples.len() < 20);
    }

    #[test]
    fn a_compaction_that_was_not_applied_is_retried() {
        let mut compactor = Compactor::new(Retention::Time(Duration::from_secs(10)));
        let start = Instant::now();
        let targets = [0, 10, 11].map(|second| compactor.next_target(start + Duration::from_secs(second), 7, -1));
        assert_eq!(targets, [None, Some(7), Some(7)]);
    }

    #[test]
    fn keeps_all() {
        assert_eq!(Compactor::new(Retention::All).next_target(Instant::now(), 1_000_000, -1), None);
    }
}
