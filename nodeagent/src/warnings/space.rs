//! Decides which file systems the node reports as nearly full.

use minipod_proto::v1::{FullFileSystem, Time};

use crate::node::machine::FileSystem;
use crate::node::pressure::thresholds::{Signal, Threshold};

/// Without an eviction threshold, the node's disk is nearly full below 5% free space, or below this amount if that is
/// less.
const LARGE_DISK_RESERVE_BYTES: u64 = 5 << 30;

/// The free space below which a file system is nearly full.
#[derive(Debug)]
pub(super) enum FreeSpaceLimits {
    /// A tenth of the bytes, and a twentieth of the inodes.
    OfVolume,
    /// One and a half times the amount at which the node evicts pods.
    BeforeEviction(Vec<Threshold>),
}

/// A measured file system. [`FullFileSystem`] documents the `claim` (PersistentVolumeClaim) and `path` fields.
#[derive(Debug)]
pub(super) struct WatchedFileSystem {
    pub claim: String,
    pub path: String,
    /// `None` if it does not respond.
    pub found: Option<FileSystem>,
    pub limits: FreeSpaceLimits,
}

impl WatchedFileSystem {
    /// The free amount, the total and the limit, for inodes or for bytes.
    fn amounts(&self, of_inodes: bool) -> [u64; 3] {
        let FileSystem { available_bytes, capacity_bytes, inodes_free, inodes, .. } = self.found.unwrap_or_default();
        let (free, whole, signals) = match of_inodes {
            true => (inodes_free, inodes, [Signal::NodefsInodesFree, Signal::ImagefsInodesFree]),
            false => (available_bytes, capacity_bytes, [Signal::NodefsAvailable, Signal::ImagefsAvailable]),
        };
        let limit = match &self.limits {
            FreeSpaceLimits::OfVolume => whole / if of_inodes { 20 } else { 10 },
            FreeSpaceLimits::BeforeEviction(thresholds) => {
                let own = thresholds.iter().filter(|threshold| signals.contains(&threshold.signal));
                let eviction = own.map(|threshold| threshold.amount.of(whole)).max();
                let unprotected = (whole / 20).min(if of_inodes { u64::MAX } else { LARGE_DISK_RESERVE_BYTES });
                eviction.map_or(unprotected, |amount| amount.saturating_add(amount / 2).min(whole))
            }
        };
        [free, whole, limit]
    }

    /// The percentage that the free space has fallen below, if it is nearly full. `before` is the previous result.
    fn below_percent(&self, of_inodes: bool, before: Option<i32>) -> Option<i32> {
        let [free, whole, limit] = self.amounts(of_inodes).map(u128::from);
        // Some file systems report no size, or have no fixed number of inodes. Their limit is 0.
        if free >= if before.is_some() { limit + limit / 5 } else { limit } {
            return None;
        }
        let is_full = free * 100 < whole * if before == Some(1) { 2 } else { 1 };
        if is_full { Some(1) } else { i32::try_from((limit * 100).div_ceil(whole)).ok() }
    }
}

/// The warnings after a measurement. `reported` holds the previous ones.
pub(super) fn full_file_systems(
    watched: &[WatchedFileSystem],
    reported: &[FullFileSystem],
    now: Time,
) -> Vec<FullFileSystem> {
    watched.iter().filter_map(|file_system| warning(file_system, reported, now)).collect()
}

fn warning(watched: &WatchedFileSystem, reported: &[FullFileSystem], now: Time) -> Option<FullFileSystem> {
    let before = reported.iter().find(|before| before.claim == watched.claim && before.path == watched.path);
    // An unresponsive file server has not freed any space, so keep the warning.
    if watched.found.is_none() {
        return before.cloned();
    }

    let lacks = [false, true].into_iter().filter_map(|of_inodes| {
        let percent = before.filter(|before| before.lacks_inodes == of_inodes).map(|before| before.below_percent);
        Some((watched.below_percent(of_inodes, percent)?, of_inodes))
    });
    let (below_percent, lacks_inodes) = lacks.min()?;
    let since = before.and_then(|before| before.since).or(Some(now));
    Some(FullFileSystem {
        claim: watched.claim.clone(),
        path: watched.path.clone(),
        lacks_inodes,
        below_percent,
        since,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::pressure::thresholds::Amount;

    fn watched(found: impl Into<Option<FileSystem>>, limits: FreeSpaceLimits) -> [WatchedFileSystem; 1] {
        [WatchedFileSystem { claim: String::new(), path: "/data".into(), found: found.into(), limits }]
    }

    #[test]
    fn a_warning_changes_only_at_its_thresholds_and_keeps_its_time() {
        let mut reported = Vec::new();
        // Each row has the free bytes out of 1,000, and the warning's expected percentage and time. The row index
        // serves as the clock.
        let rows = [
            (100, None),
            (99, Some((10, 1))),
            (119, Some((10, 1))),
            (9, Some((1, 1))),
            (19, Some((1, 1))),
            (20, Some((10, 1))),
            (120, None),
            (110, None),
            (0, Some((1, 8))),
        ];

        for (second, (available_bytes, want)) in (0..).zip(rows) {
            let found = FileSystem { available_bytes, capacity_bytes: 1_000, ..FileSystem::default() };
            reported =
                full_file_systems(&watched(found, FreeSpaceLimits::OfVolume), &reported, Time::from_unix(second, 0));
            let got = reported.first().map(|full| (full.below_percent, full.since.unwrap_or_default().seconds));
            assert_eq!(got, want, "{available_bytes} bytes free");
            let unresponsive = watched(None::<FileSystem>, FreeSpaceLimits::OfVolume);
            assert_eq!(full_file_systems(&unresponsive, &reported, Time::default()), reported);
        }
    }

    #[test]
    fn the_disk_space_warning_precedes_eviction() {
        let tenth = Threshold { signal: Signal::NodefsAvailable, amount: Amount::MilliPercent(10_000), grace_ms: None };
        for (evictions, free_gib, size_gib, inodes_free, want) in [
            (vec![tenth], 15, 100, 500, None),
            (vec![tenth], 14, 100, 500, Some((15, false))),
            (vec![tenth], 50, 100, 49, Some((5, true))),
            (vec![], 5, 100, 500, None),
            (vec![], 4, 100, 500, Some((5, false))),
            (vec![], 30, 2_000, 500, None),
            (vec![tenth], 0, 0, 500, None),
        ] {
            let available_bytes = free_gib << 30;
            let capacity_bytes = size_gib << 30;
            let found =
                FileSystem { available_bytes, capacity_bytes, inodes: 1_000, inodes_free, ..Default::default() };
            let full =
                full_file_systems(&watched(found, FreeSpaceLimits::BeforeEviction(evictions)), &[], Time::default());
            assert_eq!(full.first().map(|full| (full.below_percent, full.lacks_inodes)), want, "{found:?}");
        }
    }
}
