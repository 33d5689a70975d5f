//! The scheduler's volume filter. It finds the nodes that cannot provide a pod's PersistentVolumes or its `nfs`, `csi`
//! and `ephemeral` volumes.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use minipod_client::cache::Delta;
use minipod_proto::v1::{Node, PersistentVolumeClaim, Pod, Taint};
use minipod_proto::{Resource, claims, scheduling};
use minipod_volume_binding::{Host, Inventory, SELECTED_FOR, has_own_storage};

use crate::plan::requirements::{GROUP, NodeInfo, Requirements, VolumeConflicts};
use crate::storage_watch::Change;

/// The cluster's storage objects (`inventory`), each node's volume-related properties (`hosts`), and volume usage per
/// node.
#[derive(Debug, Default)]
pub(crate) struct Volumes {
    inventory: Inventory,
    hosts: BTreeMap<String, Host>,
    nodes: HashMap<String, NodeLimits>,
    /// All PVCs, by `namespace/name`.
    claims: HashMap<String, Arc<PersistentVolumeClaim>>,
    /// The node and PVCs of each pod that is bound, or has resources reserved while its volumes are provisioned, by
    /// uid.
    uses: HashMap<String, (String, Vec<String>)>,
    /// Whether previously computed `VolumeConstraints` may be stale.
    pub(crate) has_changed: bool,
}

/// What this filter needs of a node besides its `Host`. A whole Node takes ten times the memory.
#[derive(Debug)]
struct NodeLimits {
    /// Empty if the node is invalid. No pod fits then, because each requests one of the resource `pods`.
    allocatable: Vec<(String, i64)>,
    taints: Vec<Taint>,
}

impl NodeLimits {
    fn of(node: &Node) -> NodeLimits {
        let (allocatable, taints) = NodeInfo::new(node).map(|info| (info.allocatable, info.taints)).unwrap_or_default();
        NodeLimits { allocatable, taints }
    }
}

/// The scheduling constraints that result from a pending pod's volumes. `refusals` lists the excluded nodes, each with
/// the reason.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct VolumeConstraints {
    /// Why the pod cannot be scheduled on any node yet.
    pub wait: Option<String>,
    /// The node for which the pod's volumes are being provisioned. The pod's resources stay reserved there.
    pub reservation: Option<String>,
    pub refusals: VolumeConflicts,
}

/// A member of a pod group (gang) gets no reservation. It would count as placed, and the others would be bound without
/// it.
pub(crate) fn may_reserve(pod: &Pod) -> bool {
    !pod.is_terminating() && !pod.meta().annotations.contains_key(GROUP)
}

/// Whether the pod would fit on the empty node. A pod can grow after the node was selected for its PVCs.
fn could_run(pod: &Pod, node: &NodeLimits) -> bool {
    let Ok(requirements) = Requirements::new(pod) else { return false };
    let has = |(name, amount): &(String, i64)| node.allocatable.iter().any(|(own, size)| own == name && size >= amount);
    requirements.requests.iter().all(has) && scheduling::untolerated(&node.taints, &pod.spec().tolerations).is_none()
}

impl Volumes {
    pub(crate) fn apply(&mut self, change: Change) {
        self.inventory.set(change.kind, &change.key, change.document.as_ref());
        self.has_changed = true;
    }

    pub(crate) fn apply_node(&mut self, delta: &Delta<Node>) {
        match delta {
            Delta::Added(node) | Delta::Modified { new: node, .. } => {
                self.nodes.insert(node.name().to_owned(), NodeLimits::of(node));

                let before = self.hosts.insert(node.name().to_owned(), Host::of(node));
                self.has_changed |= before.as_ref() != self.hosts.get(node.name());
            }
            Delta::Deleted(node) => {
                self.hosts.remove(node.name());
                self.nodes.remove(node.name());
            }
            Delta::Synced { .. } => {}
        }
    }

    pub(crate) fn apply_claim(&mut self, delta: &Delta<PersistentVolumeClaim>) {
        match delta {
            Delta::Added(claim) | Delta::Modified { new: claim, .. } => {
                self.claims.insert(claim.key(), Arc::clone(claim))
            }
            Delta::Deleted(claim) => self.claims.remove(&claim.key()),
            Delta::Synced { .. } => return,
        };
        self.has_changed = true;
    }

    /// Whether only one pod may use this PVC at a time (`ReadWriteOncePod`).
    pub(crate) fn is_for_one_pod(&self, key: &str) -> bool {
        self.claims.get(key).is_some_and(|claim| claim.is_for_one_pod())
    }

    /// The directory of a PVC with a `hostPath` volume that names no node.
    pub(crate) fn path_without_node(&self, key: &str) -> Option<String> {
        self.inventory.path_without_node(self.claims.get(key)?)
    }

    /// The node on which a pod uses its PVCs.
    pub(crate) fn node_of(&self, uid: &str) -> Option<&str> {
        self.uses.get(uid).map(|(node, _)| node.as_str())
    }

    /// Records the node, if any, on which a pod uses these PVCs.
    pub(crate) fn set_claim_usage(&mut self, uid: &str, node: Option<&str>, keys: &[String]) {
        let before = match node.filter(|_| !keys.is_empty()) {
            Some(node) => self.uses.insert(uid.to_owned(), (node.to_owned(), keys.to_vec())),
            None => self.uses.remove(uid),
        };
        self.has_changed |= before.as_ref() != self.uses.get(uid);
    }

    /// Computes a pod's volume constraints. `keys` are its PVCs; those that do not exist are ignored.
    pub(crate) fn constraints(&self, pod: &Pod, keys: &[String]) -> VolumeConstraints {
        let mut own: Vec<&PersistentVolumeClaim> = self.get(keys).collect();
        if let Err(why) = own.iter().try_for_each(|claim| claims::check_owner(pod, claim)) {
            return VolumeConstraints { wait: Some(why), ..VolumeConstraints::default() };
        }

        own.retain(|claim| !claim.is_directory());
        if own.is_empty() && !has_own_storage(pod) {
            return VolumeConstraints::default();
        }

        let Some(wait) = self.inventory.wait_of_pod(&own) else {
            return VolumeConstraints { refusals: self.refusals(pod, &own), ..VolumeConstraints::default() };
        };
        own.retain(|claim| claim.meta().annotations.get(SELECTED_FOR).is_some_and(|uid| uid == pod.uid()));
        let selected = own.iter().find_map(|claim| claim.selected_node());
        let selected = selected.filter(|name| self.nodes.get(*name).is_none_or(|node| could_run(pod, node)));
        let reservation = selected.filter(|_| wait.is_in_progress() && may_reserve(pod)).map(str::to_owned);
        VolumeConstraints { wait: Some(wait.into_message()), reservation, refusals: VolumeConflicts::new() }
    }

    fn refusals(&self, pod: &Pod, own: &[&PersistentVolumeClaim]) -> VolumeConflicts {
        let mut present: HashMap<&str, Vec<&PersistentVolumeClaim>> = HashMap::new();
        for (_, (node, keys)) in self.uses.iter().filter(|(uid, _)| *uid != pod.uid()) {
            present.entry(node).or_default().extend(self.get(keys));
        }
        let refusals = self.hosts.iter().filter_map(|(name, host)| {
            let present = present.get(name.as_str()).map(Vec::as_slice).unwrap_or_default();
            self.inventory.fit(own, host, present).err().map(|why| (name.clone(), why))
        });
        refusals.collect()
    }

    fn get<'a>(&'a self, keys: &[String]) -> impl Iterator<Item = &'a PersistentVolumeClaim> {
        keys.iter().filter_map(|key| self.claims.get(key)).map(Arc::as_ref)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_node_object_is_kept() {
        let node = Arc::new(Node::default());
        let mut volumes = Volumes::default();
        volumes.apply_node(&Delta::Added(Arc::clone(&node)));

        assert_eq!((volumes.nodes.len(), Arc::strong_count(&node)), (1, 1));
    }
}
