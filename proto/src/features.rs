//! The entries of a Node's `status.declaredFeatures`. Each depends on the agent's flags or state, or is defined by
//! Kubernetes. For what every agent can do, ask [`Node::has_agent`](crate::v1::Node::has_agent).

/// The agent retains the logs of deleted pods, see [`crate::retained_logs`]. A flag turns this off.
pub const RETAINED_LOGS: &str = "KeptLogs";
/// With encryption on, the agent blocks access to cluster IPs from outside machines. It declares this once it has
/// received the allowed sources, see [`crate::cluster_ip_sources`].
pub const NETWORK_BOUNDARY: &str = "NetworkBoundary";
/// Kubernetes' name for changing `spec.resources` of a running pod.
pub const POD_LEVEL_RESIZE: &str = "InPlacePodLevelResourcesVerticalScaling";
/// Kubernetes' name for resizing an init container that is not a sidecar.
pub const INIT_CONTAINER_RESIZE: &str = "InPlacePodVerticalScalingInitContainers";
