//! Creates a PersistentVolume for each PVC that the built-in provisioner backs with a directory on a node. The volume
//! shows the node and path. Pods do not depend on it; only its reclaim policy has an effect.

use minipod_api_types::{ClusterView, LocalVolumeSource, ReclaimPolicy, StorageClassReclaimPolicy, VolumeNodeAffinity};
use minipod_proto::{
    claims::{self, Directory},
    v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolumeClaim as Claim},
};
use minipod_volume_binding::{
    class::directory_policy,
    volume::{PROVISIONED_BY, Volume, reference_to},
};

use super::{BindingStep, get_class, to_object, volume_by_name};
use crate::RecordedClaim;

pub(super) fn next_step(claim: &RecordedClaim, view: &dyn ClusterView) -> Option<BindingStep> {
    let Directory::At(path) = claim.directory() else { return None };
    let stored = volume_by_name(view, &claim.own_volume_name());
    let mut volume = stored.clone().or_else(|| new_volume(claim, view))?;
    let Ok(Some(capacity)) = claim.capacity() else { return None };
    volume.spec.capacity = [(claims::STORAGE.to_owned(), capacity)].into();
    (volume.spec.csi, volume.spec.host_path, volume.spec.nfs) = (None, None, None);
    volume.spec.local = Some(LocalVolumeSource { path: path.to_string(), ..LocalVolumeSource::default() });
    volume.spec.node_affinity = Some(affinity_to(claim.node()?));

    let Some(stored) = stored else { return Some(BindingStep::Create(to_object(&volume))) };
    if !stored.is_bound_to(claim) {
        return None;
    }

    // Moving a volume to another node always changes its path too.
    if volume.size() != stored.size() || volume.spec.sources() != stored.spec.sources() {
        return Some(BindingStep::Put(to_object(&volume)));
    }

    let mut next = claim.stored().clone();
    next.spec.get_or_insert_default().volume_name = stored.meta.name;
    (next != *claim.stored()).then(|| BindingStep::Put(next.into()))
}

/// Assigns a pending PVC to the built-in provisioner, if its StorageClass uses that provisioner and was created after
/// the PVC.
pub(super) fn adopt(claim: &Claim, view: &dyn ClusterView) -> Option<BindingStep> {
    if claim.is_directory() || claim.is_barred_from_directory() || !claim.volume_name().is_empty() {
        return None;
    }
    let policy = directory_policy(&view.get_typed(claim.class())?)?;
    let mut next = claim.clone();
    let recorded = next.change_data(|data| data.policy = data.policy.or(Some(policy)));
    (recorded.is_ok() && next.is_directory()).then(|| BindingStep::Put(next.into()))
}

/// The reclaim policy for a directory that has no PersistentVolume. If a user force-deleted the volume, its policy is
/// unknown, so the data is retained.
pub(super) fn first_policy(claim: &Claim, view: &dyn ClusterView) -> ReclaimPolicy {
    let had_volume = claim.volume_name() == claim.own_volume_name();
    if had_volume || get_class(view, claim.class()).reclaim_policy == StorageClassReclaimPolicy::Retain {
        ReclaimPolicy::Retain
    } else {
        ReclaimPolicy::Delete
    }
}

fn affinity_to(node: &str) -> VolumeNodeAffinity {
    let on_node = NodeSelectorRequirement {
        key: "kubernetes.io/hostname".to_owned(),
        operator: "In".to_owned(),
        values: vec![node.to_owned()],
    };
    let node_selector_terms = vec![NodeSelectorTerm { match_expressions: vec![on_node], match_fields: Vec::new() }];
    VolumeNodeAffinity { required: Some(NodeSelector { node_selector_terms }), ..VolumeNodeAffinity::default() }
}

fn new_volume(claim: &RecordedClaim, view: &dyn ClusterView) -> Option<Volume> {
    let mut volume = Volume::default();
    volume.meta.name = claim.own_volume_name();
    volume.meta.annotations.insert(PROVISIONED_BY.to_owned(), claims::PROVISIONER.to_owned());
    volume.spec.access_modes.clone_from(&claim.spec.as_ref()?.access_modes);
    volume.spec.claim_ref = Some(reference_to(claim));
    volume.spec.persistent_volume_reclaim_policy = first_policy(claim, view);

    let class = if claim.record().policy.is_some() { claim.class() } else { claims::CLASS };
    class.clone_into(&mut volume.spec.storage_class_name);
    volume.spec.volume_mode = Some(claims::FILESYSTEM.to_owned());
    Some(volume)
}
