//! Reads what is not in typed fields: the statuses of node agents up to release 05f262cb, and kubelet-style messages.

use minipod_proto::v1::Container;

use crate::exit::KILL_EXIT_CODES;

/// The delay in the message of `CrashLoopBackOff`. Release 05f262cb does not report `backOffSeconds`.
pub(crate) fn back_off_seconds(message: &str) -> Option<i64> {
    message.strip_prefix("back-off ")?.split_once("s ")?.0.parse().ok()
}

/// The message of `ImagePullBackOff` without the kubelet's prefix, which every release writes.
pub(crate) fn pull_error(message: &str) -> &str {
    message.trim_start_matches("Back-off pulling image: ")
}

/// Whether an exit fits a kill after a failed probe. Release 05f262cb does not report its kills.
pub(crate) fn may_be_probe_kill(container: &Container, exit_code: i32) -> bool {
    let mut probes = container.liveness_probe.iter().chain(&container.startup_probe);
    probes.any(|probe| crate::probe::can_give_up(probe)) && (exit_code == 0 || KILL_EXIT_CODES.contains(&exit_code))
}

/// Whether the message of `PodScheduled` rejects a node for its labels. Every release uses kube-scheduler's wording.
pub(crate) fn has_label_mismatch(message: &str) -> bool {
    message.contains("didn't match Pod's node affinity/selector")
}

/// Whether the message of `PodScheduled` rejects a cordoned node. Every release uses kube-scheduler's wording.
pub(crate) fn has_cordoned_node(message: &str) -> bool {
    message.contains("node(s) were unschedulable")
}
