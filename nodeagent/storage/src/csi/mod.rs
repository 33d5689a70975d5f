//! The Container Storage Interface (CSI). A driver runs in a pod, and the agent calls it on a unix socket.
//!
//! A driver *stages* a volume once for a node, and *publishes* it once for each pod.

pub(crate) mod driver;
pub(crate) mod registry;
pub(crate) mod requests;
pub(crate) mod socket;

/// The calls of a driver.
#[allow(missing_docs, clippy::all)]
pub mod v1 {
    tonic::include_proto!("csi.v1");
}

/// The calls with which the agent registers a driver.
#[allow(missing_docs, clippy::all)]
pub mod registration {
    tonic::include_proto!("pluginregistration");
}
