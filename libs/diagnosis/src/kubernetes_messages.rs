//! Reads the status messages whose wording Kubernetes defines, and that have no typed field beside them.

/// The message of `ImagePullBackOff` without the kubelet's prefix.
pub(crate) fn pull_error(message: &str) -> &str {
    message.trim_start_matches("Back-off pulling image: ")
}

/// Whether the message of `PodScheduled` rejects a node for its labels.
pub(crate) fn has_label_mismatch(message: &str) -> bool {
    message.contains("didn't match Pod's node affinity/selector")
}

/// Whether the message of `PodScheduled` rejects a cordoned node.
pub(crate) fn has_cordoned_node(message: &str) -> bool {
    message.contains("node(s) were unschedulable")
}
