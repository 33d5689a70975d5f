//! The write rules (strategy) for PVCs. A PVC is backed either by a PersistentVolume, or by a
//! *directory* that the built-in provisioner creates on a node.

use minipod_kube_schema::RuleError;
use minipod_proto::{Resource, claims, problem::Problem, v1::PersistentVolumeClaim as Claim, volume_data};
use minipod_volume_binding::{SELECTED_FOR, removal::UNPROTECTED};

use crate::{
    KindProperties, MetadataField, Subresource, WriteContext,
    shared::server_metadata,
    storage::protect,
    strategy::{Strategy, SubresourceWrite},
};

pub struct ClaimStrategy;

impl Strategy for ClaimStrategy {
    type Resource = Claim;
    const PROPERTIES: KindProperties = KindProperties {
        subresources: &[Subresource::Status],
        // The annotations say where a PVC's data is.
        status_metadata: &[MetadataField::Labels, MetadataField::Finalizers],
        returns_deleted_object: true,
        ..KindProperties::DEFAULT
    };

    fn prepare_create(&self, claim: &mut Claim, _: &WriteContext) {
        let is_barred = claim.is_barred_from_directory();
        let selected = claim.meta().annotations.get(claims::SELECTED_NODE).cloned();

        // Only a pod binding may set this annotation, which reserves node capacity for the pod. A controller would have
        // copied it from a user's template.
        claim.meta_mut().annotations.remove(SELECTED_FOR);
        // Admission has replaced the record that the client sent. An unreadable one belongs to no data yet.
        if claim.adopt_data().is_err() {
            claim.meta_mut().annotations.remove(volume_data::ANNOTATION);
        }
        claim.status = None;
        claim.place(None);
        claim.take_annotated_class();
        if is_barred {
            claim.bar_from_directory();
        }
        if let Some(node) = selected.filter(|_| !claim.is_directory() && claim.volume_name().is_empty()) {
            claim.select_node(&node);
        }

        protect(claim.meta_mut(), claims::PROTECTION);
    }

    /// Preserves what a re-applied manifest lacks: the volume, the location of the data, and the finalizer.
    fn prepare_update(&self, old: &Claim, new: &mut Claim, _: &WriteContext) {
        if let (Some(old), Some(new)) = (&old.spec, &mut new.spec) {
            if new.volume_name.is_empty() {
                new.volume_name.clone_from(&old.volume_name);
            }
            // An earlier release provisioned a directory for a PVC with an empty class, and the PVC's manifest still
            // has the empty class.
            if new.storage_class_name.is_empty() {
                new.storage_class_name.clone_from(&old.storage_class_name);
                new.empty_storage_class_name.clone_from(&old.empty_storage_class_name);
            }
        }

        new.status.clone_from(&old.status);
        keep_data_location(old, new);
        let is_protected = |claim: &Claim| claim.meta().finalizers.iter().any(|name| name == claims::PROTECTION);
        if is_protected(old) {
            protect(new.meta_mut(), claims::PROTECTION);
            // Only a deleted PVC can lose the finalizer.
            if !is_protected(new) {
                new.meta_mut().annotations.insert(UNPROTECTED.to_owned(), "true".to_owned());
            }
        }
    }

    /// The phase and the size of a directory follow from its node, whatever a client writes.
    fn prepare_subresource(&self, write: SubresourceWrite<Claim>, new: &mut Claim) -> Result<(), RuleError> {
        new.status.clone_from(&write.sent.status);
        if !write.old.is_directory() {
            // A resizer writes annotations together with the status.
            new.meta_mut().annotations.clone_from(&write.sent.meta().annotations);
        }

        keep_data_location(write.old, new);
        let status = new.status.get_or_insert_default();
        if status.phase.is_empty() {
            claims::PENDING.clone_into(&mut status.phase);
        }
        Ok(())
    }

    /// A provisioner may be creating a volume of the old size. A directory has no size that could be wrong.
    fn validate(&self, old: Option<&Claim>, new: &Claim) -> Vec<Problem> {
        let is_unbound = |claim: &Claim| claim.status.as_ref().is_none_or(|status| status.phase != claims::BOUND);
        let old = old.filter(|old| !old.is_directory() && is_unbound(old) && claims::size(old) != claims::size(new));
        let rule = "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound \
                    claims";
        old.map(|_| Problem::forbidden("spec", rule)).into_iter().collect()
    }

    /// The data on the PVC's node is deleted first.
    fn needs_cleanup(&self, claim: &Claim) -> bool {
        claim.node().is_some()
    }
}

/// Clients cannot change the node of a directory. In any other PVC, a client may set or remove the selected node, but
/// that must not turn the PVC into a directory, nor give a pod a reservation on that node.
fn keep_data_location(old: &Claim, new: &mut Claim) {
    let stored = &old.meta().annotations;
    let sent = &mut new.meta_mut().annotations;
    if stored.get(claims::SELECTED_NODE) == sent.get(claims::SELECTED_NODE) {
        server_metadata::copy(SELECTED_FOR, stored, sent);
    } else {
        sent.remove(SELECTED_FOR);
    }

    if old.is_directory() {
        return new.keep_place_of(old);
    }

    new.meta_mut().annotations.remove(volume_data::ANNOTATION);
    if old.is_barred_from_directory() || new.meta().annotations.contains_key(claims::SELECTED_NODE) {
        new.bar_from_directory();
    } else {
        new.meta_mut().annotations.remove(claims::DIRECTORY);
    }
}
