//! Checks the volumes of a pod against one node. Some reasons use Kubernetes' phrases, which third-party tools look
//! for.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use minipod_proto::{
    Resource, claims,
    quantity::Quantity,
    v1::{Node, PersistentVolumeClaim as Claim, Pod},
};

use crate::{
    Inventory,
    driver::{has_driver, limits},
    host_claims::LocalVolume,
    volume::{CsiVolume, Volume},
};

/// The part of a node that matters for volumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    name: String,
    labels: BTreeMap<String, String>,
}

impl Host {
    /// Reads a node.
    #[must_use]
    pub fn of(node: &Node) -> Host {
        Host { name: node.name().to_owned(), labels: node.meta().labels.clone() }
    }
}

/// How a PVC that waits for its first pod gets a volume on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeChoice {
    /// The PVC, as `namespace/name`.
    pub claim: String,
    /// A free volume. `None` if the provisioner will create one.
    pub volume: Option<String>,
}

/// Whether a pod needs [`Inventory::fit`] even if all its PVCs are node-local directories from the built-in
/// provisioner.
#[must_use]
pub fn has_own_storage(pod: &Pod) -> bool {
    pod.spec().volumes.iter().any(|volume| volume.nfs.is_some() || volume.csi.is_some() || volume.ephemeral.is_some())
}

fn size(claim: &Claim) -> Option<Quantity> {
    claims::size(claim)?.parse().ok()
}

/// Formats a volume's node affinity for users, such as `zone In [a, b] and ssd Exists []`.
fn affinity_text(volume: &Volume) -> String {
    let selector = volume.spec.node_affinity.iter().flat_map(|affinity| &affinity.required);
    let terms = selector.flat_map(|selector| &selector.node_selector_terms).map(|term| {
        let parts = term.match_expressions.iter().chain(&term.match_fields);
        let parts = parts.map(|it| format!("{} {} [{}]", it.key, it.operator, it.values.join(", ")));
        parts.collect::<Vec<_>>().join(" and ")
    });
    terms.collect::<Vec<_>>().join(", or ")
}

impl Inventory {
    /// Checks whether a node can provide these PVCs of a pod. None of them may be a built-in directory volume.
    /// `present` lists the PVCs of the node's other pods.
    ///
    /// # Errors
    /// Why the node does not fit.
    pub fn fit(&self, claims: &[&Claim], host: &Host, present: &[&Claim]) -> Result<Vec<VolumeChoice>, String> {
        // A small PVC must not take the only volume that is large enough for another one.
        let mut ordered = claims.to_vec();
        ordered.sort_by_cached_key(|claim| Reverse(size(claim)));
        let mut choices = Vec::new();
        let mut wanted = BTreeSet::new();

        for claim in ordered {
            let mut volume = self.volumes.get(claim.volume_name());
            if let Some(volume) = volume {
                if !volume.allows_node(&host.name, &host.labels) {
                    return Err(format!(
                        "node(s) didn't match PersistentVolume's node affinity ({}): {}",
                        volume.meta.name,
                        affinity_text(volume)
                    ));
                }
            } else if self.needs_node(claim) {
                volume = self.choose(claim, host, &choices)?;
                choices.push(VolumeChoice { claim: claim.key(), volume: volume.map(|it| it.meta.name.clone()) });
            } else if let Some(other) = claim.selected_node().filter(|node| *node != host.name) {
                return Err(format!("persistentvolumeclaim {:?} gets its volume on {other}", claim.name()));
            }
            wanted.extend(self.csi_volume(claim, volume));
        }

        self.check_limits(&wanted, host, present)?;
        Ok(choices)
    }

    /// The directory of a PVC whose data is on whichever node its pods have run.
    #[must_use]
    pub fn path_without_node(&self, claim: &Claim) -> Option<String> {
        let LocalVolume { node, path } = LocalVolume::of(self.volumes.get(claim.volume_name())?)?;
        node.is_none().then_some(path)
    }

    /// The free volumes that fit a PVC.
    pub(crate) fn offers<'a>(&'a self, claim: &Claim) -> impl Iterator<Item = &'a Volume> {
        self.free.iter().filter_map(|name| self.volumes.get(name)).filter(|volume| volume.is_offered_to(claim))
    }

    /// The best free volume on the node, or `None` if the provisioner can create one there.
    fn choose(&self, claim: &Claim, host: &Host, chosen: &[VolumeChoice]) -> Result<Option<&Volume>, String> {
        let is_chosen = |volume: &Volume| chosen.iter().any(|it| it.volume.as_ref() == Some(&volume.meta.name));
        let offers = self.offers(claim).filter(|it| it.allows_node(&host.name, &host.labels) && !is_chosen(it));
        if let Some(best) = offers.min_by_key(|volume| volume.rank()) {
            return Ok(Some(best));
        }

        let name = claim.name();
        let Some(class) = self.classes.get(claim.class()).filter(|it| it.external_provisioner().is_some()) else {
            return Err(format!(
                "node(s) didn't find available persistent volumes to bind to persistentvolumeclaim {name:?}"
            ));
        };

        if !class.allows_topology(&host.labels) {
            return Err(format!("it is outside of the allowedTopologies of the storage class {}", claim.class()));
        }

        let driver = &class.provisioner;
        // A provisioner need not be a CSI driver. But if it is one, it keeps failing for a node without the driver.
        if !self.nodes.get(&host.name).is_some_and(|node| has_driver(&node.spec, driver))
            && self.drivers.contains_key(driver)
            && self.nodes.values().any(|node| has_driver(&node.spec, driver))
        {
            return Err(format!("the CSI driver {driver} is not registered there"));
        }

        if self.drivers.get(driver).is_some_and(|driver| driver.spec.storage_capacity)
            && let Some(size) = size(claim)
            && !self.capacities.values().any(|capacity| capacity.has_capacity(claim.class(), &size, &host.labels))
        {
            return Err(format!("node(s) did not have enough free storage for persistentvolumeclaim {name:?}"));
        }

        Ok(None)
    }

    /// A volume that is not provisioned yet uses the PVC's uid as its handle.
    fn csi_volume(&self, claim: &Claim, volume: Option<&Volume>) -> Option<CsiVolume> {
        if let Some(volume) = volume {
            return volume.csi();
        }
        let driver = self.classes.get(claim.class())?.external_provisioner()?;
        Some(CsiVolume { driver: driver.to_owned(), volume_handle: claim.uid().to_owned() })
    }

    fn check_limits(&self, wanted: &BTreeSet<CsiVolume>, host: &Host, present: &[&Claim]) -> Result<(), String> {
        for (driver, limit) in self.nodes.get(&host.name).into_iter().flat_map(|node| limits(&node.spec)) {
            let used = present.iter().filter_map(|it| self.csi_volume(it, self.volumes.get(it.volume_name())));
            let used: BTreeSet<CsiVolume> = used.filter(|volume| volume.driver == driver).collect();
            let new = wanted.difference(&used).filter(|volume| volume.driver == driver).count();
            if new > 0 && used.len() + new > limit {
                return Err(format!("would exceed max volume count: the CSI driver {driver} allows {limit}"));
            }
        }
        Ok(())
    }
}
