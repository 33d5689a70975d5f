//! The limits and the free space that a CSI driver publishes.

use std::collections::BTreeMap;

use minipod_api_types::{CSINodeSpec, CSIStorageCapacity};
use minipod_proto::{quantity::Quantity, selector::LabelSelector, v1::Document};

pub(crate) fn has_driver(node: &CSINodeSpec, name: &str) -> bool {
    node.drivers.iter().any(|driver| driver.name == name)
}

/// The drivers that limit their number of volumes on the node, each with its limit.
pub(crate) fn limits(node: &CSINodeSpec) -> impl Iterator<Item = (&str, usize)> {
    node.drivers.iter().filter_map(|driver| Some((driver.name.as_str(), driver.allocatable().count?.try_into().ok()?)))
}

/// The capacity that a CSIStorageCapacity advertises.
#[derive(Debug)]
pub(crate) struct Capacity {
    class: String,
    nodes: LabelSelector,
    largest_volume: Quantity,
}

impl Capacity {
    /// Parses the JSON-encoded object. `None` if it has no size or no topology, and so offers nothing.
    pub(crate) fn read(document: &Document) -> Option<Capacity> {
        let content = CSIStorageCapacity::of_document(document);
        Some(Capacity {
            class: content.storage_class_name,
            nodes: LabelSelector::from_message(&content.node_topology?).ok()?,
            largest_volume: content.maximum_volume_size.or(content.capacity)?.parse().ok()?,
        })
    }

    pub(crate) fn has_capacity(&self, class: &str, size: &Quantity, labels: &BTreeMap<String, String>) -> bool {
        self.class == class && self.largest_volume >= *size && self.nodes.matches(labels)
    }
}
