//! Gives a new PVC the default StorageClass, and lets a PVC grow only if its class allows that.

use std::cmp::Reverse;

use minipod_api_types::{ClusterView, StorageClass, TypedObject};
use minipod_apiserver_recovery::placement::backup_nodes_of_new;
use minipod_apiserver_storage::error::ApiError;
use minipod_decisions::volumes::get_class;
use minipod_proto::{
    Kind, Resource,
    annotation_record::RecordError,
    claims,
    quantity::Quantity,
    v1::{Object, PersistentVolumeClaim as Claim, object},
    volume_data::{self, DataRecord, Policy},
};
use minipod_volume_binding::{class::directory_policy, volume::Volume};

use crate::registry::Registry;

/// The first cluster level at which a `ReadWriteMany` PVC gets a directory. An earlier release would take it for the
/// storage of several nodes.
const SHARED_DIRECTORY_LEVEL: i32 = 2;

/// Does nothing for other kinds.
///
/// # Errors
/// When the datastore cannot be reached.
pub async fn set_default(registry: &Registry, new: &mut Object) -> Result<(), ApiError> {
    let Some(object::Kind::PersistentVolumeClaim(claim)) = &mut new.kind else { return Ok(()) };
    // One manifest often has the class and the PVC, and the choice is permanent.
    Box::pin(registry.catch_up()).await?;
    let view: &dyn ClusterView = &*registry.cache;
    let classes = view.list_typed::<StorageClass>("");
    choose(claim, classes.iter());
    let own_class = classes.iter().find(|class| class.name() == claim.class());
    record_policy(claim, own_class.and_then(directory_policy))?;
    if claim.requests_many_writers() && view.cluster_level() >= SHARED_DIRECTORY_LEVEL {
        let stored = view.list(Kind::PersistentVolume, "");
        share_unless_volume_matches(claim, stored.iter().filter_map(|object| Volume::read(object.as_document()?)))?;
    }
    record_backup_nodes(claim, view)?;
    Ok(())
}

/// Gives a `ReadWriteMany` PVC a directory. A matching PersistentVolume takes precedence, except for a PVC that awaits a
/// restore: only a directory can be filled.
fn share_unless_volume_matches(
    claim: &mut Claim,
    mut volumes: impl Iterator<Item = Volume>,
) -> Result<(), RecordError> {
    if claim.data()?.awaits_restore
        || !volumes.any(|volume| volume.is_offered_to(claim) || volume.is_prebound_to(claim))
    {
        claim.share_on_one_node();
    }
    Ok(())
}

/// Copies the class's current parameters into the PVC's data record, the annotation with its replication and backup
/// state.
fn record_policy(claim: &mut Claim, policy: Option<Policy>) -> Result<(), RecordError> {
    let awaits_restore = claim.meta().annotations.contains_key(volume_data::AWAIT_RESTORE);
    if (policy.is_some() || awaits_restore) && !claim.is_barred_from_directory() {
        claim.change_data(|data| *data = DataRecord { policy, awaits_restore, ..DataRecord::default() })?;
    }
    Ok(())
}

/// Tells the scheduler which nodes the PVC's first pod should avoid.
fn record_backup_nodes(claim: &mut Claim, view: &dyn ClusterView) -> Result<(), RecordError> {
    let nodes = if claim.is_directory() { backup_nodes_of_new(view, claim) } else { Vec::new() };
    if !nodes.is_empty() {
        claim.change_data(|data| data.backup_nodes = nodes)?;
    }
    Ok(())
}

/// Any other default class wins over the built-in one. Among several, the newest wins, with ties broken by name.
fn choose<'a>(claim: &mut Claim, classes: impl Iterator<Item = &'a TypedObject<StorageClass>>) {
    claim.take_annotated_class();
    claim.meta_mut().annotations.remove(claims::DIRECTORY);
    claim.meta_mut().annotations.remove(volume_data::ANNOTATION);
    if claim.class() != claims::CLASS {
        return;
    }

    let stated = &mut claim.spec.get_or_insert_default().storage_class_name;
    let chosen = classes
        .filter(|class| class.displaces_built_in(class.meta()))
        .filter(|class| stated.is_empty() || class.name() == claims::CLASS)
        .min_by_key(|class| {
            let meta = class.meta();
            (meta.name == claims::CLASS, Reverse(meta.creation_timestamp.map(|time| time.seconds)), &meta.name)
        });

    if let Some(class) = chosen {
        stated.clone_from(&class.meta().name);
        if directory_policy(class).is_none() {
            claim.bar_from_directory();
        }
    }
}

/// Does nothing for other kinds. A node-local directory from the built-in provisioner has no fixed size, and may always
/// grow.
///
/// # Errors
/// When a PVC grows, and nobody would expand its volume.
pub async fn check_expansion(registry: &Registry, old: &Object, new: &Object) -> Result<(), ApiError> {
    let Some((old, new)) = old.as_claim().zip(new.as_claim()) else { return Ok(()) };
    let size = |claim: &Claim| claims::size(claim).and_then(|size| size.parse::<Quantity>().ok());
    if old.is_directory() || size(new) <= size(old) {
        return Ok(());
    }

    Box::pin(registry.catch_up()).await?;
    let class = get_class(&*registry.cache, old.class());
    if class.allow_volume_expansion() && class.provisioner != claims::PROVISIONER {
        return Ok(());
    }

    let message = format!(
        "persistentvolumeclaims {:?} is forbidden: only dynamically provisioned pvc can be resized: want a storage \
         driver and allowVolumeExpansion: true in its class {:?}",
        new.name(),
        new.class()
    );
    Err(ApiError::Refused { code: 403, message })
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Document;
    use serde_json::json;

    use super::*;

    #[test]
    fn another_default_class_displaces_the_directories() {
        let class = |name: &str, provisioner: &str, is_default: &str| {
            let annotations = json!({"storageclass.kubernetes.io/is-default-class": is_default});
            let metadata = json!({"name": name, "annotations": annotations});
            let json = json!({"kind": "StorageClass", "metadata": metadata, "provisioner": provisioner});
            let object = Object::from(Document::from_json(json).expect("a document"));
            TypedObject::<StorageClass>::of(object.into()).expect("a class")
        };
        let built_in = class(claims::CLASS, claims::PROVISIONER, "true");
        let replaced = class(claims::CLASS, "rancher.io/local-path", "true");
        let nas = class("nas", "nfs", "true");
        let other = class("other", "nfs", "false");

        for (classes, stated, want, is_directory) in [
            ([&built_in, &other], "", claims::CLASS, true),
            ([&built_in, &nas], "", "nas", false),
            ([&built_in, &nas], claims::CLASS, claims::CLASS, true),
            ([&built_in, &nas], "fast", "fast", false),
            ([&replaced, &other], "", claims::CLASS, false),
            ([&replaced, &nas], "", "nas", false),
            ([&replaced, &nas], claims::CLASS, claims::CLASS, false),
        ] {
            let mut claim = Claim::default();
            claim.spec.get_or_insert_default().storage_class_name = stated.into();
            choose(&mut claim, classes.into_iter());
            assert_eq!(
                (claim.class(), claim.is_directory()),
                (want, is_directory),
                "{stated:?} {:?}",
                classes.map(TypedObject::name)
            );
        }
    }
}
