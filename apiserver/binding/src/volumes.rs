//! Checks the PersistentVolumes of a batch of bindings, by the same rules as the scheduler. A `claim` is a
//! PVC.
//!
//! A pod with unbound `WaitForFirstConsumer` PVCs is not bound at once. A separate transaction, the *node selection*,
//! records the proposed node on these PVCs and reserves available volumes for them. The scheduler proposes the pod
//! again once the PVCs are bound. Until then a provisioner can still reject the node.

use std::{collections::BTreeMap, sync::Arc};

use minipod_apiserver_cache::{Cache, entry::CachedObject};
use minipod_apiserver_storage::{Guard, KeyWrite, StoreTransaction, error::ApiError, keys};
use minipod_apiserver_write::registry::{Registry, encode};
use minipod_decisions::volumes::{self, to_object};
use minipod_proto::{
    Kind, Resource, claims,
    references::Reference,
    v1::{Object, PersistentVolumeClaim},
};
use minipod_volume_binding::{Host, Inventory, SELECTED_FOR, VolumeChoice, has_own_storage};

use super::execute::Candidate;

/// The storage objects that a batch depends on. `inventory` holds the PersistentVolumes, StorageClasses and related
/// objects.
#[derive(Debug)]
pub(super) struct Volumes {
    inventory: Inventory,
    /// The batch's pods, each with its PVC keys.
    pods: Vec<(Arc<CachedObject>, Vec<String>)>,
    claims: BTreeMap<String, PersistentVolumeClaim>,
    /// The volume-related properties (`Host`) of each proposed node, with the PVCs of its pods. A binding compares the
    /// node's *ledger*, the stored record of its resource usage, so it fails if another pod has been bound there.
    nodes: BTreeMap<String, (Host, Vec<PersistentVolumeClaim>)>,
    pub(super) selections: Vec<NodeSelection>,
}

/// The PVCs and volumes that change for one pod.
#[derive(Debug)]
pub(super) struct NodeSelection {
    /// The pod's position in the batch.
    pub(super) position: usize,
    objects: Vec<(Kind, Object)>,
}

impl NodeSelection {
    /// A transaction that writes the objects. Its guards (etcd compares) fail it if one of them has changed.
    pub(super) fn transaction(&self) -> Result<StoreTransaction, ApiError> {
        let mut part = StoreTransaction::default();
        for (kind, object) in &self.objects {
            let key = keys::object(*kind, &object.key());
            part.guards.push(Guard::new(key.clone(), object.meta().resource_version.parse().unwrap_or(0)));
            part.writes.push(KeyWrite::Put(key, encode(*kind, &object.key(), object)?));
        }
        Ok(part)
    }
}

impl Volumes {
    /// Reads the storage objects from the watch cache, which must be at least as recent as the batch's PVCs and
    /// ledgers.
    pub(super) fn read<'a>(
        registry: &Registry,
        batch: &[Candidate],
        claims: impl Iterator<Item = &'a PersistentVolumeClaim>,
    ) -> Volumes {
        let cache = &*registry.cache;
        let mut nodes = BTreeMap::new();
        for name in batch.iter().map(Candidate::node) {
            if let Some(host) = cache.get(Kind::Node, name).and_then(|node| node.object.as_node().map(Host::of)) {
                nodes.entry(name.to_owned()).or_insert_with(|| (host, claims_on(cache, name)));
            }
        }

        let claims: BTreeMap<String, PersistentVolumeClaim> =
            claims.map(|claim| (claim.key(), claim.clone())).collect();
        let present = nodes.values().flat_map(|(_, present)| present);
        let inventory = volumes::inventory_for(claims.values().chain(present), &registry.storage_index(), cache);
        Volumes {
            inventory,
            pods: batch
                .iter()
                .map(|candidate| (Arc::clone(&candidate.pod), candidate.requirements.claims.clone()))
                .collect(),
            claims,
            nodes,
            selections: Vec::new(),
        }
    }

    /// Fails with the reason if the node cannot provide the volumes of the pod at `position`.
    pub(super) fn admits(&self, position: usize, node: &str) -> Result<(), String> {
        self.choices(position, node).map(drop)
    }

    fn choices(&self, position: usize, node: &str) -> Result<Vec<VolumeChoice>, String> {
        let Some((entry, keys)) = self.pods.get(position) else { return Ok(Vec::new()) };
        let Some(pod) = entry.object.as_pod() else { return Ok(Vec::new()) };
        let mut own: Vec<&PersistentVolumeClaim> = keys.iter().filter_map(|key| self.claims.get(key)).collect();
        own.iter().try_for_each(|claim| claims::check_owner(pod, claim))?;
        own.retain(|claim| !claim.is_directory());
        if own.is_empty() && !has_own_storage(pod) {
            return Ok(Vec::new());
        }

        // A pod that sets `spec.nodeName` waits for its volumes on that node.
        if let Some(wait) = self.inventory.wait_of_pod(&own).filter(|_| pod.node_name().is_none()) {
            return Err(wait.into_message());
        }

        let (host, present) = self.nodes.get(node).ok_or("the node does not exist")?;
        self.inventory.fit(&own, host, &Vec::from_iter(present))
    }

    /// Records that the pod at `position` is placed on a node that has passed `admits`.
    pub(super) fn place(&mut self, position: usize, node: &str) {
        let choices = self.choices(position, node).unwrap_or_default();
        let Some((pod, keys)) = self.pods.get(position) else { return };
        let mut objects = Vec::new();
        for choice in choices {
            let Some(claim) = self.claims.get_mut(&choice.claim) else { continue };
            claim.select_node(node);
            claim.meta_mut().annotations.insert(SELECTED_FOR.to_owned(), pod.summary.uid.to_string());
            objects.push((Kind::PersistentVolumeClaim, claim.clone().into()));
            if let Some(volume) = choice.volume.and_then(|name| self.inventory.reserve(&name, claim)) {
                objects.push((Kind::PersistentVolume, to_object(&volume)));
            }
        }

        if !objects.is_empty() {
            self.selections.push(NodeSelection { position, objects });
        }
        if let Some((_, present)) = self.nodes.get_mut(node) {
            present.extend(keys.iter().filter_map(|key| self.claims.get(key)).cloned());
        }
    }
}

/// The PVCs of the node's pods that have not terminated.
fn claims_on(cache: &Cache, node: &str) -> Vec<PersistentVolumeClaim> {
    let mut found = Vec::new();
    for entry in cache.pods_of(node) {
        for reference in &entry.summary.references {
            if let Reference::Claim(name) = reference
                && entry.object.as_pod().is_some_and(|pod| !pod.is_terminal())
                && let Some(claim) = cache.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", entry.namespace()))
            {
                found.extend(claim.object.as_claim().cloned());
            }
        }
    }

    found
}
