//! What the controllers do only for release 0.1.3.

/// 0.1.3 guards a Deployment only if it has this annotation. It must not reach the ReplicaSets.
pub(crate) const GUARD_MARKER: &str = "minipod.dev/release-enforced";
