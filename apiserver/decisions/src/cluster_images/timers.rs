//! Timers for cluster images (those from `minictl image load`): when a replica holder has been unhealthy for too long
//! (*overdue*), and when an older version or an expiring tag is removed. `now` is the monotonic time since the server
//! started, so a clock jump has no effect, and a restart only prolongs the wait.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use minipod_cluster_images::{ClusterImage, ImageExpiry, ImageVersion};

use super::{
    copies::{HolderState, HolderStates},
    removal::{unused_tags, unused_versions},
};
use crate::consumers::ImageUsage;

/// How long an older version is kept after the last reference to it. A client has this time between loading a version
/// and using it in a workload, or while it replaces a workload.
pub const OLD_VERSION_GRACE: Duration = Duration::from_secs(600);
/// After a longer gap between two scans, as when another server was the leader, a tag may have been in use unnoticed.
const MAX_SCAN_GAP: Duration = OLD_VERSION_GRACE.saturating_mul(3);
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
    /// By the uid of a ClusterImage and its expiry, which each load changes.
    unused_since: HashMap<(String, ImageExpiry), Duration>,
    last_expiry_scan: Duration,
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

    /// The older versions that have been unused for [`OLD_VERSION_GRACE`].
    pub fn due_versions(&mut self, images: &[ClusterImage], usage: &ImageUsage, now: Duration) -> HashSet<VersionKey> {
        let earlier = std::mem::take(&mut self.unneeded_since);
        for image in images {
            for version in unused_versions(image, usage) {
                let key = version_key(&image.metadata.name, version);
                let first_seen = earlier.get(&key).copied().unwrap_or(now);
                self.unneeded_since.insert(key, first_seen);
            }
        }

        let due = self.unneeded_since.iter().filter(|(_, since)| now >= **since + OLD_VERSION_GRACE);
        due.map(|(key, _)| key.clone()).collect()
    }

    /// The images with an expiry that every scan has found unused for that long.
    pub fn expired_tags<'a>(
        &mut self,
        images: &'a [ClusterImage],
        usage: &ImageUsage,
        now: Duration,
    ) -> Vec<&'a ClusterImage> {
        let mut earlier = std::mem::take(&mut self.unused_since);
        if now > self.last_expiry_scan + MAX_SCAN_GAP {
            earlier.clear();
        }
        self.last_expiry_scan = now;

        let mut expired = Vec::new();
        for image in unused_tags(images, usage) {
            let Some(expiry) = image.status.expiry else { continue };
            let key = (image.metadata.uid.clone(), expiry);
            let since = earlier.get(&key).copied().unwrap_or(now);
            self.unused_since.insert(key, since);

            if now >= since + Duration::from_secs(expiry.after_seconds.into()).max(OLD_VERSION_GRACE) {
                expired.push(image);
            }
        }
        expired
    }
}
