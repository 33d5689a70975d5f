//! Feature names that a node agent lists in `status.declaredFeatures`. Those about node failure are in
//! [`crate::node_loss`].

/// The node's agent lists the directories of its PVCs, and creates one only for a PVC that never had one.
pub const CLAIM_DIRECTORIES: &str = "ClaimDirectories";
/// The node's agent supports the call `Inspections.Node`.
pub const INSPECTION: &str = "Inspection";
/// The node's agent adds, replaces and removes the injected sidecars of a running pod.
pub const HELPERS: &str = "Helpers";
/// The node's agent mounts PersistentVolumes, and the volumes `nfs`, `csi` and `ephemeral`.
pub const PERSISTENT_VOLUMES: &str = "PersistentVolumes";
/// The node's agent moves, saves and restores the data of PVCs, and knows the epochs of their directories.
pub const CLAIM_WORK: &str = "ClaimWork";
/// The node's agent runs a gateway while the cluster has routes.
pub const GATEWAY: &str = "Gateway";
/// The node's gateway also listens at the ports that the gateway's Service targets.
pub const GATEWAY_SERVICE: &str = "GatewayService";
/// The node's agent can encrypt the packets between nodes, and reports `status.network`.
pub const ENCRYPTION: &str = "Encryption";
/// With encryption, the node's agent closes cluster IPs to other machines, see [`crate::cluster_ip_sources`].
pub const NETWORK_BOUNDARY: &str = "NetworkBoundary";
/// The node's agent changes `spec.resources` of a running pod. Kubernetes' nodes declare the same name.
pub const POD_LEVEL_RESIZE: &str = "InPlacePodLevelResourcesVerticalScaling";
/// The node's agent resizes an init container that is not a sidecar. Kubernetes' nodes declare the same name.
pub const INIT_CONTAINER_RESIZE: &str = "InPlacePodVerticalScalingInitContainers";
/// The node's agent gives volumes their initial content, see [`crate::fill`].
pub const FILL_VOLUMES: &str = "FillVolumes";
/// The node's agent keeps, sends and fetches cluster images.
pub const CLUSTER_IMAGES: &str = "ClusterImages";
/// The node's agent keeps the logs of deleted pods, see [`crate::kept_logs`].
pub const KEPT_LOGS: &str = "KeptLogs";
/// The node's agent compares a volume with its snapshot, and checks and verifies standby copies.
pub const STANDBY_CHECKS: &str = "StandbyChecks";
