//! The features that a node agent, minipod's kubelet, lists in `status.declaredFeatures`. Those about node failure are
//! in [`crate::node_loss`].

/// The agent lists the directories that back its local PVCs, and creates one only for a PVC that never had one.
pub const CLAIM_DIRECTORIES: &str = "ClaimDirectories";
/// The agent supports the `Inspections.Node` RPC.
pub const INSPECTION: &str = "Inspection";
/// The agent adds, replaces and removes injected sidecars (`helpers` in the API) in running pods.
pub const HELPERS: &str = "Helpers";
/// The agent mounts PersistentVolumes, and `nfs`, `csi` and `ephemeral` volumes.
pub const PERSISTENT_VOLUMES: &str = "PersistentVolumes";
/// The agent moves, backs up and restores PVC data, and understands the generation numbers in PVC directory names.
pub const CLAIM_WORK: &str = "ClaimWork";
/// The agent runs the gateway, the built-in reverse proxy, while the cluster has routes.
pub const GATEWAY: &str = "Gateway";
/// The node's gateway also listens on the ports that the gateway's Service targets.
pub const GATEWAY_SERVICE: &str = "GatewayService";
/// The agent can encrypt node-to-node traffic, and reports `status.network`.
pub const ENCRYPTION: &str = "Encryption";
/// With encryption on, the agent blocks access to cluster IPs from outside machines, see [`crate::cluster_ip_sources`].
pub const NETWORK_BOUNDARY: &str = "NetworkBoundary";
/// The agent changes `spec.resources` of a running pod. Kubernetes' nodes declare the same name.
pub const POD_LEVEL_RESIZE: &str = "InPlacePodLevelResourcesVerticalScaling";
/// The agent resizes an init container that is not a sidecar. Kubernetes' nodes declare the same name.
pub const INIT_CONTAINER_RESIZE: &str = "InPlacePodVerticalScalingInitContainers";
/// The agent populates volumes with initial content, see [`crate::fill`].
pub const FILL_VOLUMES: &str = "FillVolumes";
/// The agent stores, serves and fetches cluster images: uploaded images that nodes replicate without a registry.
pub const CLUSTER_IMAGES: &str = "ClusterImages";
/// The agent retains the logs of deleted pods, see [`crate::retained_logs`].
pub const KEPT_LOGS: &str = "KeptLogs";
/// The agent compares a volume with its snapshot, and checks and verifies standby copies (volume replicas on a second
/// node).
pub const STANDBY_CHECKS: &str = "StandbyChecks";
/// The agent scrubs the disks of volumes with a standby copy regularly, and reports the results on request.
pub const VOLUME_SCRUBS: &str = "VolumeScrubs";
/// The agent confirms on request that its pods' statuses are up to date, and which Service endpoints it has loaded.
pub const CONFIRMATIONS: &str = "Confirmations";
/// The agent supports the `Containers.Restart` RPC.
pub const CONTAINER_RESTART: &str = "ContainerRestart";
/// The agent resolves and pulls images for a rollout, and obeys [`crate::image_pins::POD_ANNOTATION`].
pub const IMAGE_PINS: &str = "ImagePins";
/// The agent opens a Service's ports only where the Service and the node allow it, see [`crate::publishing`].
pub const RESTRICTED_PUBLISHING: &str = "RestrictedPublishing";
/// The agent probes the network from a namespace on its bridge, and responds to the probes of other nodes.
pub const POD_PATH_PROBES: &str = "PodPathProbes";
/// The agent can give pods outgoing IPv6 connections, see [`crate::ipv6_egress`].
pub const IPV6_EGRESS: &str = "IPv6Egress";
/// The agent locates, backs up and restores directories of its machine, see [`crate::host_paths`].
pub const HOST_PATHS: &str = "HostPaths";
/// The agent imports and exports directory trees, see [`crate::volume_transfer`].
pub const VOLUME_TRANSFERS: &str = "VolumeTransfers";
/// The agent lists all copies of volume data on its disk, and deletes one on request.
pub const VOLUME_SURVEY: &str = "VolumeSurvey";
/// The agent reports the configuration of an image, such as its `VOLUME` and `HEALTHCHECK`.
pub const IMAGE_CONFIGS: &str = "ImageConfigs";
/// The agent lets containers of a running pod stay exited, see [`crate::container_exits`].
pub const CONTAINER_EXITS: &str = "ContainerExits";
/// The agent serves short names and Services that forward all ports, see [`crate::network_names`].
pub const NETWORK_NAMES: &str = "NetworkNames";
/// The agent obeys `ExecStart.custom` and the grace period of a container restart.
pub const COMMAND_OPTIONS: &str = "CommandOptions";
/// The agent applies devices, resource limits and further sysctls, see [`crate::runtime_settings`].
pub const RUNTIME_SETTINGS: &str = "RuntimeSettings";

/// The features that any user can query, through `ClusterFeatures.List`.
pub const CLUSTER_WIDE: [&str; 7] =
    [COMMAND_OPTIONS, CONTAINER_EXITS, HOST_PATHS, IMAGE_CONFIGS, NETWORK_NAMES, RUNTIME_SETTINGS, VOLUME_TRANSFERS];
