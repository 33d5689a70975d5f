//! Finds the pods from before 0.1.3 that still run. No migration can change a running pod, so `--check` fails until
//! they are restarted, and with it the preflight check of an upgrade.
//!
//! An agent that finds such a pod nevertheless lets it run, and can stop it, see [`crate::pod::shim`].

use std::collections::BTreeSet;
use std::path::PathBuf;

use minipod_podshim::cgroup::Cgroups;
use minipod_podshim::cleanup::{self, SupervisorLiveness};
use minipod_podshim::protocol::MIN_FEATURE_LEVEL;
use minipod_preflight::{Check, Finding};
use minipod_proto::Resource;
use serde::Deserialize;

use crate::manifest::Uid;
use crate::paths::Paths;
use crate::pod::recover::saved_pods;
use crate::volumes::is_mount_point;

const REMEDY: &str = "restart each with `minictl delete pod NAME -n NAMESPACE`, and apply a pod without a controller \
    again; if this machine runs a release before 0.1.3, upgrade it to 0.1.3 first, or drain its node";

/// The pods that 0.1.3 has found on the node at its first start. It exempts them from the default limits on memory and
/// processes, even after a reboot. This release does not.
#[derive(Default, Deserialize)]
struct InheritedPods {
    uids: BTreeSet<String>,
}

pub(super) fn inherited_pods_file(paths: &Paths) -> PathBuf {
    paths.data().join("inherited-pods")
}

/// One error that names all such pods, because an upgrade shows only the first lines of a failed check.
pub(super) fn check(paths: &Paths, cgroup_root: &str) -> Option<Finding> {
    let inherited: InheritedPods = std::fs::read(inherited_pods_file(paths))
        .ok()
        .and_then(|json| serde_json::from_slice(&json).ok())
        .unwrap_or_default();

    let mut names = Vec::new();
    for pod in saved_pods(paths) {
        let Some(uid) = Uid::of(&pod) else { continue };

        // 0.1.3 lists all pods if it has lost the file, including those that it has started with limits.
        let is_exempt = inherited.uids.contains(&uid.0) && !has_pids_limit(cgroup_root, &uid);
        if (is_exempt || has_old_sandbox(paths, &uid)) && is_running(paths, &uid) {
            names.push(pod.key());
        }
    }

    if names.is_empty() {
        return None;
    }

    names.sort();
    let message = format!("these pods were started before minipod 0.1.3, and still run: {}", names.join(", "));
    Some(Finding::error(Check::Container, message, REMEDY))
}

fn has_old_sandbox(paths: &Paths, uid: &Uid) -> bool {
    let pod = paths.pod(uid);
    // A supervisor that is just starting has no state yet, or an empty one.
    let level = cleanup::saved_state(&pod.run).filter(|state| state.shim_pid != 0).map(|state| state.version);

    // Agents up to 0.1.1 mounted the pod's /dev/shm here, and it outlives the supervisor.
    let has_own_shared_memory = is_mount_point(&pod.data.join("shm")).unwrap_or(false);
    level.is_some_and(|level| level < MIN_FEATURE_LEVEL) || has_own_shared_memory
}

/// This takes the supervisor's lock for a moment if it is free, so it must not be called for a pod that may be
/// starting.
fn is_running(paths: &Paths, uid: &Uid) -> bool {
    matches!(cleanup::liveness(&paths.pod(uid).run), Ok(SupervisorLiveness::Live))
}

fn has_pids_limit(cgroup_root: &str, uid: &Uid) -> bool {
    Cgroups::detect().is_ok_and(|cgroups| cgroups.root(cgroup_root).child(&uid.0).pids_limit().is_some())
}
