//! Maps pod changes to the guarded rollouts (Deployment updates with automatic rollback, `release` in the API) that
//! they affect. Watching ReplicaSets is not enough, because a crash need not change any of their counts.

use std::collections::HashMap;

use minipod_proto::{
    Kind,
    guarded_rollouts::{GuardVerdict, RolloutPhase},
    v1::Object,
};

use super::retries::has_retries_left;
use crate::ControllerTask;

/// The ReplicaSets of guarded rollouts that are unfinished or may be retried. Without such a rollout, a pod change
/// costs nothing here.
#[derive(Default)]
pub(crate) struct WatchedSets {
    /// Maps each ReplicaSet's key to its Deployment's key.
    deployments: HashMap<String, String>,
}

impl WatchedSets {
    /// Tracks Deployment changes, and returns the task to run for a pod change.
    pub fn after(&mut self, kind: Kind, before: Option<&Object>, after: Option<&Object>) -> Option<ControllerTask> {
        if kind == Kind::Deployment {
            for set in before.into_iter().flat_map(watched_sets) {
                self.deployments.remove(&set);
            }
            let deployment = after?;
            self.deployments.extend(watched_sets(deployment).map(|set| (set, deployment.key())));
        }

        let pod = after.or(before).filter(|_| kind == Kind::Pod && !self.deployments.is_empty())?.meta();
        let deployment = self.deployments.get(&format!("{}/{}", pod.namespace, pod.controller()?.name))?;
        Some(ControllerTask::Control(Kind::Deployment, deployment.clone()))
    }
}

fn watched_sets(deployment: &Object) -> impl Iterator<Item = String> {
    // No rollout runs while its record is unreadable.
    let verdict = GuardVerdict::of(deployment.meta()).ok().flatten();
    let open = verdict.filter(|verdict| match verdict.phase {
        RolloutPhase::Released => false,
        RolloutPhase::RolledBack => has_retries_left(verdict),
        _ => true,
    });
    let names = open.into_iter().flat_map(|verdict| [verdict.set, verdict.stable]).filter(|name| !name.is_empty());
    names.map(|name| format!("{}/{name}", deployment.meta().namespace))
}
