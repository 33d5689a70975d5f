//! What the agent sends and writes only for minipod 0.1.3: for its API servers during an upgrade, and for its agent
//! after `minictl upgrade undo`. This release reads none of it. The module goes with the support for 0.1.3.

use minipod_proto::v1::AgentHello;
use serde::{Serialize, Serializer};

/// The entries of `status.declaredFeatures` that 0.1.3 checks before it uses a node for something.
pub(crate) const DECLARED_FEATURES: [&str; 27] = [
    "ClaimDirectories",
    "ClaimWork",
    "ClusterImages",
    "CommandOptions",
    "Confirmations",
    "ContainerExits",
    "ContainerRestart",
    "Encryption",
    "FillVolumes",
    "Gateway",
    "GatewayService",
    "Helpers",
    "HostPaths",
    "IPv6Egress",
    "ImageConfigs",
    "ImagePins",
    "Inspection",
    "NetworkNames",
    "PersistentVolumes",
    "PodDeadlines",
    "PodPathProbes",
    "RestrictedPublishing",
    "RuntimeSettings",
    "StandbyChecks",
    "VolumeScrubs",
    "VolumeSurvey",
    "VolumeTransfers",
];

/// The flags without which an API server of 0.1.3 withholds Services, policies, token volumes and routes.
pub(crate) fn hello_flags() -> AgentHello {
    AgentHello {
        wants_network_rules: true,
        selects_pods: true,
        knows_additions: true,
        runs_gateway: true,
        ..AgentHello::default()
    }
}

/// `hasInheritedLimits` in a pod's record. Without it, 0.1.3 takes a pending resize of the pod's limits for done.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AlwaysTrue;

impl Serialize for AlwaysTrue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bool(true)
    }
}

/// `pathIds` in a container's record. Without it, 0.1.3 reports other ids for the running containers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AlwaysZero;

impl Serialize for AlwaysZero {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u32(0)
    }
}
