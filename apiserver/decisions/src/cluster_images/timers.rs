//! Decides when a keeper is overdue, and when an older version goes. `now` is the monotonic time since the server's
//! start, so a restart only makes it wait longer.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use minipod_cluster_images::{ClusterImage, ImageVersion};

use super::{
    copies::{HolderState, HolderStates},
    versions::unneeded,
};

/// An older version stays this long after the last object has named it. A client that loads a version and then names it
/// in a workload has this time, and so has one that replaces a workload.
pub const OLD_VERSION_GRACE: Duration = Duration::from_secs(600);
/// A node that is not fit for so many grace periods is overdue: 5 minutes by default, which is enough for a reboot.
const OVERDUE_GRACE_PERIODS: u32 = 20;

/// The name of a ClusterImage, and the id and the load of one of its versions.
pub type VersionKey = (String, String, u64);

/// `name` is that of the ClusterImage.
#[must_use]
pub fn version_key(name: &str, version: &ImageVersion) -> VersionKey {
    (name.to_owned(), version.id.clone(), version.load)
}

/// Since when nodes have been cordoned or not ready, and since when no object has named older versions.
#[derive(Debug, Default)]
pub struct ImageTimers {
    unhealthy_since: HashMap<String, Duration>,
    unneeded_since: HashMap<VersionKey, Duration>,
}

impl ImageTimers {
    /// Forgets how long a node has been unfit, because its state has changed.
    pub fn forget_node(&mut self, node: &str) {
        self.unhealthy_since.remove(node);
    }

    /// Gives the overdue nodes their lasting states. `node_grace` is the time after which a silent node is not ready.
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

    /// The older versions that no call has found in `named` for [`OLD_VERSION_GRACE`].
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
