//! Formats the state of rollouts, without I/O.

pub mod guarded_rollout;
pub mod progress;
pub(crate) mod sidecar;
