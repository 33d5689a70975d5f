//! The objects by which a CSI driver describes itself: CSIDriver, CSINode and CSIStorageCapacity.

use std::collections::BTreeMap;

use minipod_proto::{
    quantity::Quantity,
    selector::LabelSelector,
    v1::{self, Document},
};
use serde::{Deserialize, de::DeserializeOwned};

#[derive(Deserialize)]
struct WithSpec<Spec> {
    spec: Spec,
}

fn spec_of<Spec: DeserializeOwned + Default>(document: &Document) -> Spec {
    serde_json::from_str(&document.content).map(|read: WithSpec<Spec>| read.spec).unwrap_or_default()
}

/// The spec of a CSIDriver.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CsiDriver {
    /// Whether volumes need a VolumeAttachment. The default is true.
    pub attach_required: Option<bool>,
    /// Whether the driver publishes its free space.
    pub storage_capacity: bool,
    /// Whether the driver learns for which pod it mounts a volume.
    pub pod_info_on_mount: bool,
    /// Whether a mounted volume is published again and again, with new tokens and Secrets.
    pub requires_republish: bool,
    /// The volumes whose files the node gives to a pod's `fsGroup`.
    pub fs_group_policy: FsGroupPolicy,
    /// The tokens of the pod that the driver gets.
    pub token_requests: Vec<TokenRequest>,
    /// Whether the tokens come with the secrets of a call, which drivers do not log.
    pub service_account_token_in_secrets: bool,
    volume_lifecycle_modes: Vec<String>,
}

/// The values of `spec.fsGroupPolicy`.
#[derive(Debug, Default, Deserialize)]
pub enum FsGroupPolicy {
    /// No volume.
    None,
    /// Every volume.
    File,
    /// A volume for one node that names its file system.
    #[default]
    #[serde(other)]
    ReadWriteOnceWithFsType,
}

/// A token of a pod's service account.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TokenRequest {
    /// Empty for the API server.
    pub audience: String,
    /// 0 for the default.
    pub expiration_seconds: i64,
}

impl CsiDriver {
    /// Whether the driver has volumes of this mode: `Persistent`, or `Ephemeral` for inline volumes.
    #[must_use]
    pub fn offers(&self, mode: &str) -> bool {
        match self.volume_lifecycle_modes.as_slice() {
            [] => mode == "Persistent",
            modes => modes.iter().any(|offered| offered == mode),
        }
    }

    /// Reads a document.
    #[must_use]
    pub fn read(document: &Document) -> CsiDriver {
        spec_of(document)
    }
}

/// The spec of a CSINode.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct CsiNode {
    drivers: Vec<NodeDriver>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct NodeDriver {
    name: String,
    allocatable: Allocatable,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Allocatable {
    count: Option<usize>,
}

impl CsiNode {
    pub(crate) fn read(document: &Document) -> CsiNode {
        spec_of(document)
    }

    pub(crate) fn has(&self, driver: &str) -> bool {
        self.drivers.iter().any(|it| it.name == driver)
    }

    /// The drivers that limit their number of volumes on the node, each with its limit.
    pub(crate) fn limits(&self) -> impl Iterator<Item = (&str, usize)> {
        self.drivers.iter().filter_map(|driver| Some((driver.name.as_str(), driver.allocatable.count?)))
    }
}

/// A CSIStorageCapacity.
#[derive(Debug)]
pub(crate) struct Capacity {
    class: String,
    nodes: LabelSelector,
    largest_volume: Quantity,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CapacityContent {
    storage_class_name: String,
    node_topology: v1::LabelSelector,
    capacity: Option<String>,
    maximum_volume_size: Option<String>,
}

impl Capacity {
    /// `None` if the object has no size or no topology, and so offers nothing.
    pub(crate) fn read(document: &Document) -> Option<Capacity> {
        let content: CapacityContent = serde_json::from_str(&document.content).ok()?;
        Some(Capacity {
            class: content.storage_class_name,
            nodes: LabelSelector::from_message(&content.node_topology).ok()?,
            largest_volume: content.maximum_volume_size.or(content.capacity)?.parse().ok()?,
        })
    }

    pub(crate) fn has_room(&self, class: &str, size: &Quantity, labels: &BTreeMap<String, String>) -> bool {
        self.class == class && self.largest_volume >= *size && self.nodes.matches(labels)
    }
}
