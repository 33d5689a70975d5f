//! Strips the server-assigned fields from a saved PVC, so that `volume undo` and `backup restore` can create it again.

use minipod_proto::annotation_record::RecordError;
use minipod_proto::v1::{ObjectMeta, PersistentVolumeClaim};
use minipod_proto::{Resource, claims, data_kinds, host_paths, volume_data};

/// Prefixes of the annotations that the API server and its controllers write, or that tie a PVC to a machine.
const SERVERS_ANNOTATIONS: [&str; 12] = [
    "pv.kubernetes.io/",
    "volume.kubernetes.io/",
    "volume.beta.kubernetes.io/storage-provisioner",
    "deployment.kubernetes.io/revision",
    "minipod.dev/ports-added-at",
    minipod_volume_binding::SELECTED_FOR,
    claims::DIRECTORY,
    volume_data::ANNOTATION,
    volume_data::AWAIT_RESTORE,
    data_kinds::AUTHOR,
    host_paths::ANNOTATION,
    host_paths::INITIAL_NODE,
];

/// The PVC without its node placement and volume binding. With `awaits_restore`, no empty directory is provisioned.
pub fn claim(
    saved: &PersistentVolumeClaim,
    name: &str,
    awaits_restore: bool,
) -> Result<PersistentVolumeClaim, RecordError> {
    let mut claim = PersistentVolumeClaim { status: None, ..saved.clone() };
    let spec = claim.spec.get_or_insert_default();
    spec.volume_name.clear();

    // The saved PVC may have requested a size that its volume never reached.
    if let Some((resources, capacity)) = spec.resources.as_mut().zip(saved.capacity()?) {
        resources.requests.insert(claims::STORAGE.to_owned(), capacity);
    }

    let meta = claim.meta_mut();
    clean_meta(meta);
    meta.finalizers.retain(|finalizer| finalizer != claims::PROTECTION);
    if meta.name != name {
        name.clone_into(&mut meta.name);
        meta.annotations.retain(|key, _| !key.ends_with("/last-applied-configuration"));
    }
    if awaits_restore {
        meta.annotations.insert(volume_data::AWAIT_RESTORE.to_owned(), "true".to_owned());
    }

    Ok(claim)
}

/// Keeps only the metadata that a user writes.
pub fn clean_meta(meta: &mut ObjectMeta) {
    let ObjectMeta { name, namespace, labels, mut annotations, finalizers, .. } = std::mem::take(meta);
    annotations.retain(|key, _| !SERVERS_ANNOTATIONS.iter().any(|start| key.starts_with(start)));
    *meta = ObjectMeta { name, namespace, labels, annotations, finalizers, ..ObjectMeta::default() };
}
