//! The annotations that give pods Docker's network names: lasting addresses, short names, and networks that several
//! namespaces share. `minictl compose` writes them, and the API server and the agent obey them.
//!
//! A *shared network* is identified by `OWNER/NAME`, where `OWNER` is a namespace. Another namespace is a *member* only
//! while both agree: a NetworkPolicy of the owner lists it in [`SHARED_WITH`], and one of its own has [`JOINS_NETWORK`].

/// The Service annotation that, with the value `true`, forwards every port and protocol of the cluster IP to the pods.
pub const ALL_PORTS: &str = "minipod.dev/all-ports";
/// The Service annotation that, with the value `true`, also opens the published ports at 127.0.0.1 where they are free.
pub const ALSO_AT_LOOPBACK: &str = "minipod.dev/also-at-loopback";
/// The Service annotation with its short names. It is a JSON map from a pod label, written `KEY=VALUE`, to the names by
/// which pods with that label know the Service. While such a Service has no ready pod, it leads to the starting ones.
pub const SHORT_NAMES: &str = "compose.minipod.dev/names";

/// The annotation of the NetworkPolicy for a project's own network: the name under which others can ask to join it.
pub const NETWORK_NAME: &str = "compose.minipod.dev/network-name";
/// The annotation of a NetworkPolicy in the owner's namespace: the name of the network that the selected pods share.
pub const SHARES_NETWORK: &str = "compose.minipod.dev/shares-network";
/// The annotation beside [`SHARES_NETWORK`]: the namespaces that may join, separated by commas.
pub const SHARED_WITH: &str = "compose.minipod.dev/shared-with";
/// The annotation of a member's NetworkPolicy: the network that the selected pods join, as `OWNER/NAME`.
pub const JOINS_NETWORK: &str = "compose.minipod.dev/joins-network";

/// The pod annotation with the host names, separated by commas, that `/etc/hosts` maps to the pod's own node.
pub const HOST_GATEWAY: &str = "compose.minipod.dev/host-gateway";

/// The label of the objects and pods of a Compose project. Only such pods resolve short names, and reach 127.0.0.11.
pub const PROJECT_LABEL: &str = "compose.minipod.dev/project";
/// The label of a Compose service's pods. Its value is the name of the workload and of its Service.
pub const SERVICE_LABEL: &str = "compose.minipod.dev/service";
/// The label of a Compose pod without external connectivity. It reaches nothing on its node but the DNS server, which
/// forwards none of its queries. A NetworkPolicy does the rest.
pub const ISOLATED_LABEL: &str = "compose.minipod.dev/isolated";
/// The annotation of a pod with `network_mode: none`. Its only interface is `lo`, which also has the pod's address.
pub const LOOPBACK_ONLY: &str = "compose.minipod.dev/loopback-only";
/// The prefix of the pod labels for a project's own networks.
pub const OWN_NETWORK_PREFIX: &str = "network.compose.minipod.dev/";
/// The prefix of the pod labels for external networks.
pub const EXTERNAL_NETWORK_PREFIX: &str = "external.compose.minipod.dev/";
