//! The state that the Sidecar controller keeps in memory between reconcile passes. It is not persisted: another API
//! server can reconstruct it. A Sidecar object injects a sidecar container into the pods that it selects.

use super::{observe::Observations, selected_pod::FailedUpdates, templates::TemplateResults};
use crate::SharedObject;

/// Evaluating a rollout needs only the first few.
const MAX_EVICTED_PODS: usize = 64;

/// The in-memory state of one Sidecar. Each pass drops the outdated entries.
#[derive(Default)]
pub struct RolloutMemory {
    /// The pod updates that failed.
    pub failed_updates: FailedUpdates,
    /// The results of dry runs against workload templates.
    pub templates: TemplateResults,
    pub(super) observations: Observations,
    pub(super) evicted: Vec<SharedObject>,
}

impl RolloutMemory {
    /// Remembers a pod that its node evicted, because its workload may delete it before the next reconcile pass.
    pub fn note_pod(&mut self, object: SharedObject) {
        if object.as_pod().is_some_and(|pod| pod.is_terminal() && pod.status().reason == super::observe::EVICTED)
            && self.evicted.len() < MAX_EVICTED_PODS
            && self.evicted.iter().all(|known| known.meta().uid != object.meta().uid)
        {
            self.evicted.push(object);
        }
    }

    /// Merges in the pods that were recorded in `other` while a reconcile pass was using this state.
    pub fn take_pods_of(&mut self, other: RolloutMemory) {
        other.evicted.into_iter().for_each(|pod| self.note_pod(pod));
    }

    /// Whether there is nothing to keep.
    pub fn is_empty(&self) -> bool {
        self.failed_updates.is_empty()
            && self.templates.is_empty()
            && self.observations.is_empty()
            && self.evicted.is_empty()
    }
}
