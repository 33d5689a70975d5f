//! Runs the pods of this node.
//!
//! - [`pods`]: the set of the node's pods. Each has its own task, a [`worker`].
//! - [`plan`] decides a pod's next steps from its desired and observed state, without I/O.
//! - [`execute`] performs the steps. [`host`] holds the agent components that they need.
//! - [`container`] builds sandbox and container specs, and [`shim`] sends them to the pod's supervisor, the process
//!   that runs its containers.
//! - [`probe`] checks whether containers are healthy, and [`sidecar_observation`] whether they still are after an
//!   injected sidecar is updated.
//! - [`record`] checkpoints a pod's state to disk, and [`recover`] finds the pods again after an agent restart.
//! - [`log_retention`] describes a pod for the logs that the node retains after its removal.
//! - `mirrors` exposes volumes to backup tools, and [`volume_hooks`] reacts when drivers republish or expand volumes.
//! - [`stages`] records how long each part of pod startup takes, without I/O.
//! - [`state`] and [`status`]: the pod as seen by other tasks and by the API server.

mod cluster_images;
pub mod container;
pub mod execute;
pub mod failpoints;
#[cfg(test)]
mod handover_tests;
pub mod host;
pub mod image_repair;
pub mod images;
pub mod kept_layers;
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
pub mod stop_signal;
pub mod termination;
pub mod volume_hooks;
pub mod worker;
