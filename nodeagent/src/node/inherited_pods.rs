//! Remembers the *inherited* pods: those that an earlier release started without today's limits. They may need more
//! than these limits allow, and an upgrade must not kill them, even after a reboot. So for as long as they stay on the
//! node, the limits leave room for what they used at the upgrade.
//!
//! The agent writes the record at its first start. If the record is lost, all present pods count as inherited,
//! which kills nothing.

use std::collections::BTreeSet;
use std::path::Path;

use minipod_scrub::protected::ProtectedFile;
use serde::{Deserialize, Serialize};

use crate::manifest::Uid;

/// Pods that did not run at the agent's first start are measured once they have run for this long.
const WARM_UP_MS: u64 = 600_000;

/// Amounts of the resources that the limits on all pods cover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PodAmounts {
    /// Memory, without the page cache.
    pub memory_bytes: u64,
    /// Processes and threads.
    pub tasks: u64,
}

/// A pod that has files on the node.
#[derive(Debug, Clone)]
pub struct PresentPod {
    /// The pod.
    pub uid: Uid,
    /// Zero unless the pod is running.
    pub used: PodAmounts,
    /// Whether its cgroup limits its processes, as that of every pod does that this release has started.
    pub has_pids_limit: bool,
}

/// What the inherited pods need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InheritedNeed {
    /// None of them is left.
    Nothing,
    /// They have not been measured yet.
    Unknown,
    /// Their total usage when they were measured.
    Measured(PodAmounts),
}

/// The record of the inherited pods.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct InheritedPods {
    uids: BTreeSet<String>,
    used: Option<PodAmounts>,
    /// On the boot clock.
    #[serde(skip)]
    running_since_ms: Option<u64>,
}

impl InheritedPods {
    /// The record at the agent's start: `saved`, unless an earlier release has started pods since then.
    #[must_use]
    pub fn at_start(saved: Option<Self>, present: &[PresentPod]) -> Self {
        let mut without_limit = present.iter().filter(|pod| pod.used.tasks > 0 && !pod.has_pids_limit);
        match saved {
            Some(saved) if without_limit.all(|pod| saved.contains(&pod.uid)) => saved,
            _ => {
                let uids = present.iter().map(|pod| pod.uid.0.clone()).collect();
                Self { uids, used: total_if_running(present), running_since_ms: None }
            }
        }
    }

    /// Whether the pod is inherited.
    #[must_use]
    pub fn contains(&self, uid: &Uid) -> bool {
        self.uids.contains(&uid.0)
    }

    /// The inherited pods, including those that have left the node.
    pub fn uids(&self) -> impl Iterator<Item = Uid> {
        self.uids.iter().cloned().map(Uid)
    }

    /// Takes note of the inherited pods that are still `present`. Returns whether the record needs to be saved.
    pub fn observe(&mut self, present: &[PresentPod], now_ms: u64) -> bool {
        if present.is_empty() {
            return !std::mem::take(self).uids.is_empty();
        }
        if self.used.is_some() {
            return false;
        }

        let Some(used) = total_if_running(present) else {
            self.running_since_ms = None;
            return false;
        };

        let since_ms = *self.running_since_ms.get_or_insert(now_ms);
        self.used = (now_ms - since_ms >= WARM_UP_MS).then_some(used);
        self.used.is_some()
    }

    /// What the limits have to leave room for.
    #[must_use]
    pub fn need(&self) -> InheritedNeed {
        match self.used {
            _ if self.uids.is_empty() => InheritedNeed::Nothing,
            None => InheritedNeed::Unknown,
            Some(used) => InheritedNeed::Measured(used),
        }
    }

    /// Reads the record. `None` if it is missing, or damaged beyond repair.
    #[must_use]
    pub fn read(path: &Path) -> Option<Self> {
        serde_json::from_slice(&ProtectedFile::new(path).read().ok()?).ok()
    }

    /// Writes the record. If that fails, the next agent makes a new one.
    pub fn save(&self, path: &Path) {
        let bytes = serde_json::to_vec(self).unwrap_or_default();
        if let Err(error) = ProtectedFile::new(path).write(&bytes) {
            tracing::warn!(%error, path = %path.display(), "save the list of pods from an earlier release");
        }
    }
}

fn total_if_running(pods: &[PresentPod]) -> Option<PodAmounts> {
    let memory_bytes = pods.iter().map(|pod| pod.used.memory_bytes).sum();
    let tasks = pods.iter().map(|pod| pod.used.tasks).sum();
    (tasks > 0).then_some(PodAmounts { memory_bytes, tasks })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(uid: &str, tasks: u64, has_pids_limit: bool) -> PresentPod {
        PresentPod { uid: Uid(uid.into()), used: PodAmounts { memory_bytes: tasks * 100, tasks }, has_pids_limit }
    }

    fn measured(tasks: u64) -> InheritedNeed {
        InheritedNeed::Measured(PodAmounts { memory_bytes: tasks * 100, tasks })
    }

    #[test]
    fn the_usage_at_the_upgrade_counts_until_the_last_inherited_pod_is_gone() {
        let upgraded = InheritedPods::at_start(None, &[pod("a", 3, false), pod("b", 4, false)]);
        assert_eq!(upgraded.need(), measured(7));

        let mut rebooted = InheritedPods::at_start(Some(upgraded), &[pod("b", 0, false), pod("new", 0, false)]);
        assert!(rebooted.contains(&Uid("b".into())) && !rebooted.contains(&Uid("new".into())));
        assert!(!rebooted.observe(&[pod("b", 1, false)], WARM_UP_MS));
        assert_eq!(rebooted.need(), measured(7));

        assert!(rebooted.observe(&[], 0) && !rebooted.observe(&[], 0), "one write");
        assert_eq!(rebooted.need(), InheritedNeed::Nothing);
    }

    #[test]
    fn pods_that_a_reboot_has_stopped_are_measured_after_they_have_warmed_up() {
        let mut record = InheritedPods::at_start(None, &[pod("a", 0, false)]);

        for (now_ms, tasks, need) in [
            (0, 0, InheritedNeed::Unknown),
            (WARM_UP_MS, 1, InheritedNeed::Unknown),
            (2 * WARM_UP_MS - 1, 5, InheritedNeed::Unknown),
            (2 * WARM_UP_MS, 6, measured(6)),
        ] {
            let has_changed = record.observe(&[pod("a", tasks, false)], now_ms);
            assert_eq!((record.need(), has_changed), (need, need != InheritedNeed::Unknown), "at {now_ms}");
        }
    }

    #[test]
    fn only_pods_of_an_earlier_release_are_inherited() {
        let new_node = InheritedPods::at_start(None, &[]);
        let restarted = InheritedPods::at_start(Some(new_node), &[pod("a", 3, true)]);
        assert_eq!(restarted.need(), InheritedNeed::Nothing);

        let after_downgrade = InheritedPods::at_start(Some(restarted), &[pod("a", 3, true), pod("b", 2, false)]);
        assert_eq!(after_downgrade.need(), measured(5));
    }
}
