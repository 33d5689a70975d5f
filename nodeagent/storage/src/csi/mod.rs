//! The Container Storage Interface (CSI). A driver runs in a pod, and the node agent calls it on a unix socket.
//!
//! A driver *stages* a volume once for a node, and *publishes* it once for each pod.

pub(crate) mod driver;
pub(crate) mod registry;
pub(crate) mod requests;
pub(crate) mod socket;

/// Generated code for the CSI node service.
#[allow(missing_docs, clippy::all, clippy::too_many_lines)]
pub mod v1 {
    tonic::include_proto!("csi.v1");
}

/// Generated code for the kubelet's plugin registration service.
#[allow(missing_docs, clippy::all, clippy::too_many_lines)]
pub mod registration {
    tonic::include_proto!("pluginregistration");
}
