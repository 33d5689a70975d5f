//! The reasons that the sidecar injection controller gives for a pod not running a Sidecar's revision. All other
//! reasons come from the nodes.

use Effect::{LeftOut, Skipped, Waits};

/// What a reason means for the pod. The Sidecar's status has a pod count for each effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    Waits,
    Skipped,
    LeftOut,
}

const REASONS: [(&str, Effect, &str); 10] = [
    ("NoRoom", Waits, "make room on the node or in the quota, or lower the sidecar's requests"),
    ("Delayed", Waits, "remove the cause; the controller tries again by itself"),
    ("DisruptionBudget", Waits, "add a replica, make the other pods ready, or loosen the budget: minictl get pdb"),
    ("NodeNotReady", Waits, "bring the node back: minictl get nodes"),
    ("NodeTooOld", Waits, "upgrade the node's agent: minictl version"),
    ("MissingVolume", Skipped, "add the volume to these pods, or leave them out of spec.selector"),
    ("NameConflict", Skipped, "give the sidecar's container or volume another name"),
    ("Invalid", Skipped, "change the sidecar, or leave these pods out of spec.selector"),
    ("Refused", Skipped, "change the sidecar, or the rule that refuses it"),
    ("LeftOut", LeftOut, "replace these pods, or set attach: Running"),
];

/// The effect of a reason, and advice for the user.
pub fn find(reason: &str) -> Option<(Effect, &'static str)> {
    REASONS.into_iter().find(|(known, ..)| *known == reason).map(|(_, effect, advice)| (effect, advice))
}
