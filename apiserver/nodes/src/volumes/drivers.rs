//! Records a node's CSI drivers in its Node and CSINode objects.

use std::collections::BTreeMap;

use minipod_api_types::{CSINode, CSINodeDriver, VolumeNodeResources};
use minipod_proto::v1::{Document, Node, NodeDriver, NodeVolumesReport, Object, OwnerReference};
use minipod_proto::{Kind, Resource, names};

use crate::labels;

/// The Node annotation that maps each driver to its node id, as a JSON object. Some drivers still read it.
const NODE_IDS: &str = "csi.volume.kubernetes.io/nodeid";
/// Kubernetes' limits.
const MAX_NAME_BYTES: usize = 63;
const MAX_NODE_ID_BYTES: usize = 256;

/// The result of a node's report.
#[derive(Debug)]
pub struct AppliedReport {
    /// The Node with its drivers' labels and the volumes in use. Labels remain after their driver is removed.
    pub node: Node,
    /// Why each rejected driver was rejected, by driver name.
    pub refused: BTreeMap<String, String>,
}

/// Applies a report to its Node. If a driver is rejected, the rest of the report still applies.
#[must_use]
pub fn record(stored: &Node, report: &NodeVolumesReport) -> AppliedReport {
    let mut node = stored.clone();
    let mut refused = BTreeMap::new();
    let mut ids = BTreeMap::new();
    for driver in &report.drivers {
        if let Some(reason) = refusal(&node, driver) {
            refused.insert(driver.name.clone(), reason);
        } else {
            node.meta_mut().labels.extend(driver.topology.clone());
            ids.insert(&driver.name, &driver.node_id);
        }
    }

    match serde_json::to_string(&ids) {
        Ok(text) if !ids.is_empty() => node.meta_mut().annotations.insert(NODE_IDS.to_owned(), text),
        _ => node.meta_mut().annotations.remove(NODE_IDS),
    };
    node.status_mut().volumes_in_use.clone_from(&report.volumes_in_use);
    AppliedReport { node, refused }
}

fn refusal(node: &Node, driver: &NodeDriver) -> Option<String> {
    if driver.name.len() > MAX_NAME_BYTES || names::dns_subdomain(&driver.name.to_ascii_lowercase()).is_err() {
        return Some(format!("name: found {:?}: want a domain name of at most {MAX_NAME_BYTES} bytes", driver.name));
    }
    if !(1..=MAX_NODE_ID_BYTES).contains(&driver.node_id.len()) {
        return Some(format!("node_id: found {:?}: want 1 to {MAX_NODE_ID_BYTES} bytes", driver.node_id));
    }

    driver.topology.iter().find_map(|(key, value)| match node.meta().labels.get(key) {
        Some(present) if present == value => None,
        Some(present) => Some(format!(
            "detected topology value collision: the driver reports {key}={value:?}, and the node has the label \
             {key}={present:?}: remove the label if the driver is right"
        )),
        None if labels::is_reserved(key) => Some(format!("topology: only an administrator may set the label {key:?}")),
        None => (names::qualified_name(key).is_err() || names::label_value(value).is_err())
            .then(|| format!("topology: found {key:?}={value:?}: want a valid label")),
    })
}

/// The CSINode to write; `None` if `stored` (the current, JSON-encoded one) is up to date. A node gets one with its
/// first driver, and owns it.
#[must_use]
pub fn csi_node(node: &Node, drivers: &[NodeDriver], stored: Option<&Document>) -> Option<Object> {
    let entry = |driver: &NodeDriver| CSINodeDriver {
        name: driver.name.clone(),
        node_id: driver.node_id.clone(),
        topology_keys: driver.topology.keys().cloned().collect(),
        allocatable: (driver.max_volumes > 0).then(|| VolumeNodeResources {
            count: Some(i32::try_from(driver.max_volumes).unwrap_or(i32::MAX).into()),
            ..Default::default()
        }),
        ..CSINodeDriver::default()
    };

    let mut content = stored.map(CSINode::of_document).unwrap_or_default();
    let present = std::mem::replace(&mut content.spec.drivers, drivers.iter().map(entry).collect());
    let owners = vec![OwnerReference {
        api_version: "v1".to_owned(),
        kind: Kind::Node.name().to_owned(),
        name: node.name().to_owned(),
        uid: node.uid().to_owned(),
        ..OwnerReference::default()
    }];
    let is_right = stored.map_or(drivers.is_empty(), |stored| {
        stored.meta().owner_references == owners && present == content.spec.drivers
    });
    if is_right {
        return None;
    }

    let mut document = stored.cloned().unwrap_or_else(|| Document::empty(Kind::CSINode));
    document.set_content(serde_json::to_value(content).ok()?);
    node.name().clone_into(&mut document.meta_mut().name);
    document.meta_mut().owner_references = owners;
    Some(document.into())
}
