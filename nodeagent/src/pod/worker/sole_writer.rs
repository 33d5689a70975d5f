//! The node's part of the [one-writer rule](minipod_volume_binding::writers): a pod gets its volumes only when no other
//! pod of its Deployment can still write to them.
//!
//! The controllers wait for the pods that the API server has. Only the node knows of one that was deleted by force, or
//! while the node was out of contact.

use minipod_proto::Resource;
use minipod_proto::v1::Pod;
use minipod_volume_binding::writers::{SOLE_WRITER_OF, are_siblings, contested};

use super::Worker;
use crate::pod::plan::model::Step;
use crate::pod::state::PodState;

/// How often a waiting pod checks the others.
const CHECK_MS: u64 = 100;

impl Worker {
    /// Records what keeps the pod from its volumes. Returns the time of the next check, or `None` if nothing does.
    ///
    /// Two pods cannot both pass, because each is listed in the node's pod states before its first check.
    pub(super) fn check_other_writers(&mut self, now_ms: u64) -> Option<u64> {
        let has_volumes = self.observed.volumes || self.observed.in_flight.contains(&Step::PrepareVolumes);
        let must_check =
            !has_volumes && !self.is_stopping() && self.pod.meta().annotations.contains_key(SOLE_WRITER_OF);

        self.observed.other_writer = if !must_check {
            None
        } else if self.reports.is_from_server || self.host.states.is_alone() {
            self.host.states.find_other(&self.uid, |other| describe_writer(&self.pod, other))
        } else {
            // A new agent may not have adopted the other pods yet.
            Some("the node has restarted, and waits for the API server's list of its pods".to_owned())
        };

        self.observed.other_writer.as_ref().map(|_| now_ms + CHECK_MS)
    }
}

/// Why `pod` has to wait for the `other` one. `None` if it need not.
fn describe_writer(pod: &Pod, other: &PodState) -> Option<String> {
    if other.has_ended {
        return None;
    }
    if other.pod.spec.is_none() {
        return Some("a pod whose spec is unreadable has not stopped yet, and may write to its volumes".to_owned());
    }
    if !are_siblings(pod, &other.pod) {
        return None;
    }

    let storage = contested(pod, &other.pod)?;
    Some(format!("pod {} has not stopped yet, and also writes to {storage}", other.pod.name()))
}
