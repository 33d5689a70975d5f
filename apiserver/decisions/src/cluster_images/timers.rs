//! Timers for cluster images (those from `minictl image load`): when a replica holder has been unhealthy for too long
//! (*overdue*), and when an older version is removed. `now` is the monotonic time since the server started, so a
//! restart only prolongs the wait.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use minipod_cluster_images::{ClusterImage, ImageVersion};

use super::{
    copies::{HolderState, HolderStates},
    versions::unneeded,
};

/// How long an older version is kept after the last reference to it. A client has this time between loading a version
/// and using it in a workload, or while it replaces a workload.
pub const OLD_VERSION_GRACE: Duration = Duration::from_secs(600);
/// A node that is unhealthy for this many grace periods is overdue: 5 minutes by default, which is enough for a reboot.
const OVERDUE_GRACE_PERIODS: u32 = 20;

/// A ClusterImage's name, with the id and load sequence number of one of its versions.
pub type VersionKey = (String, String, u64);

/// `name` is that of the ClusterImage.
#[must_use]
pub fn version_key(name: &str, version: &ImageVersion) -> VersionKey {
    (name.to_owned(), version.id.clone(), version.load)
}

/// Tracks how long nodes have been cordoned or not ready, and how long older versions have been unreferenced.
#[derive(Debug, Default)]
pub struct ImageTimers {
    unhealthy_since: HashMap<String, Duration>,
    unneeded_since: HashMap<VersionKey, Duration>,
}

impl ImageTimers {
    /// Forgets how long a node has been unhealthy, because its state has changed.
    pub fn forget_node(&mut self, node: &str) {
        self.unhealthy_since.remove(node);
    }

    /// Moves overdue nodes to their long-term states. `node_grace` is the time after which an unreachable node is not
    /// ready.
    pub fn mark_overdue(&mut self, mut states: HolderStates, node_grace: Duration, now: Duration) -> HolderStates {
        self.unhealthy_since.retain(|node, _| states.get(node).is_some_and(|state| state.is_temporary()));
        for (node, state) in states.iter_mut().filter(|(_, state)| state.is_temporary()) {
            let since = *self.unhealthy_since.entry(node.clone()).or_insert(now);
            if now >= since + node_grace * OVERDUE_GRACE_PERIODS {
                *state = if state.is_reachable() { HolderState::Leaving } else { HolderState::Lost };
            }
        }
        states
    }

    /// The older versions that have been absent from `named`, the referenced digests, for [`OLD_VERSION_GRACE`].
    pub fn due_versions(
        &mut self,
        images: &[ClusterImage],
        named: &HashSet<String>,
        now: Duration,
    ) -> HashSet<VersionKey> {
        let earlier = std::mem::take(&mut self.unneeded_since);
        for image in images {
            for version in unneeded(&image.status, named) {
                let key = version_key(&image.metadata.name, version);
                let first_seen = earlier.get(&key).copied().unwrap_or(now);
                self.unneeded_since.insert(key, first_seen);
            }
        }

        let due = self.unneeded_since.iter().filter(|(_, since)| now >= **since + OLD_VERSION_GRACE);
        due.map(|(key, _)| key.clone()).collect()
    }
}
