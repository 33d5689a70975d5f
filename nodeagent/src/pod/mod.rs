//! Runs the pods of this node.
//!
//! - [`pods`]: the set of the node's pods. Each has a [`worker`].
//! - [`plan`] decides the next steps of a pod, from its desired and its observed state. Pure.
//! - [`execute`] performs the steps. [`host`] has the parts of the agent that the steps need.
//! - [`container`] builds the specs of sandboxes and containers, and [`shim`] sends them to the pod's supervisor.
//! - [`probe`] checks whether containers work, and [`sidecar_observation`] whether they still do after an injected
//!   sidecar is updated.
//! - [`record`] saves the state of a pod on disk, and [`recover`] finds the pods again after a restart of the agent.
//! - [`log_retention`] describes a pod for the logs that the node retains after its removal.
//! - `mirrors` exposes volumes to backup tools, and [`volume_hooks`] reacts when drivers republish or expand volumes.
//! - [`stages`] records how long the parts of a pod's start take. Pure.
//! - [`state`] and [`status`]: the pod as other tasks and as the API server see it.

mod cluster_images;
pub mod container;
pub mod execute;
pub mod failpoints;
#[cfg(test)]
mod handover_tests;
pub mod host;
pub mod images;
pub mod log_retention;
mod mirrors;
pub mod plan;
pub mod pods;
pub mod probe;
pub mod record;
pub mod recover;
pub mod referenced_images;
pub mod shim;
pub mod sidecar_observation;
pub mod spec_view;
pub mod stages;
pub mod state;
pub mod status;
pub mod step_permits;
pub mod termination;
pub mod volume_hooks;
pub mod worker;
