//! Protects the annotations and labels that the server manages. A client's write leaves their stored values in place.
//! It is not rejected, because manifests exported from a cluster contain them.

use std::collections::BTreeMap;

use minipod_identity::user::MASTERS;
use minipod_kube_schema::RuleError;
use minipod_proto::{
    Kind, Resource,
    annotation_record::AnnotationRecord,
    claims::{CLASS, Directory},
    host_paths::{self, HostPaths},
    problem::Problem,
    v1::{Object, ObjectMeta, PersistentVolumeClaim},
    volume_data::{AWAIT_RESTORE, DataRecord, split_copy_id},
};

use crate::{Subresource, WriteContext, properties_of};

pub(crate) const COPIED_LABELS: &str = "minipod.dev/copied-labels";
pub(crate) const COPIED_ANNOTATIONS: &str = "minipod.dev/copied-annotations";
/// An administrator sets this annotation to the key of a record, to replace or remove that record in the same write.
/// It is never stored.
const REPAIR: &str = "minipod.dev/repair";
/// Only minipod's own annotations can be repaired.
const OWN_PREFIX: &str = "minipod.dev/";
const POLICY_HINT: &str =
    r#". Add its class's `policy`: "policy":{"standby":{"maxAgeSeconds":60}} with a standby copy, else "policy":{}"#;

/// Restores the server-managed metadata in a client's object. `stored` is empty for a new object. The entries for
/// PersistentVolumeClaims (PVCs), backup authors (whose permissions a backup runs with) and injected sidecars depend on
/// the rest of the write, so their per-kind rules and admission steps handle them.
pub(crate) fn keep(kind: Kind, stored: &ObjectMeta, meta: &mut ObjectMeta, part: Subresource, context: &WriteContext) {
    meta.annotations.remove(REPAIR);
    if context.client.is_none() {
        return;
    }
    for key in properties_of(kind).server_annotations {
        copy(key, &stored.annotations, &mut meta.annotations);
    }
    super::image_updates::keep_server_annotations(kind, stored, meta, part);
    for key in properties_of(kind).server_labels {
        copy(key, &stored.labels, &mut meta.labels);
    }
}

/// An administrator's replacement for a record that the server manages, such as an unreadable one.
pub(crate) struct Repair {
    key: String,
    /// `None` removes the record.
    value: Option<String>,
}

impl Repair {
    /// Takes the annotation [`REPAIR`] out of a sent object.
    ///
    /// # Errors
    /// When the sender is no administrator, or neither object has such a record.
    pub fn take(
        stored: &ObjectMeta,
        sent: &mut ObjectMeta,
        context: &WriteContext,
    ) -> Result<Option<Repair>, RuleError> {
        let (Some(key), Some(user)) = (sent.annotations.remove(REPAIR), context.client) else { return Ok(None) };
        if !user.is_in(MASTERS) {
            return Err(RuleError::Forbidden(format!("the annotation {REPAIR} is only for the group {MASTERS}")));
        }

        let value = sent.annotations.get(&key).cloned();
        if !key.starts_with(OWN_PREFIX) || !(value.is_some() || stored.annotations.contains_key(&key)) {
            let wanted = format!("the key of a stored or sent annotation that begins with {OWN_PREFIX}");
            return Err(Problem::found(format!("metadata.annotations[{REPAIR}]"), key, wanted).into());
        }

        Ok(Some(Repair { key, value }))
    }

    /// Overrides the rules that have restored the stored record.
    ///
    /// # Errors
    /// When a PVC would forget where its data is.
    pub fn apply(self, object: &mut Object) -> Result<(), RuleError> {
        let Some(meta) = object.meta_mut() else { return Ok(()) };
        match &self.value {
            Some(value) => meta.annotations.insert(self.key.clone(), value.clone()),
            None => meta.annotations.remove(&self.key),
        };

        match object.as_claim() {
            Some(claim) if self.key == DataRecord::KEY => check_data_record(claim, &self.value.unwrap_or_default()),
            _ => Ok(()),
        }
    }
}

/// Refuses a record that contradicts the rest of the PVC. With it, pods or backups would use an empty directory.
fn check_data_record(claim: &PersistentVolumeClaim, sent: &str) -> Result<(), RuleError> {
    let Ok(record) = claim.data() else { return Ok(()) };
    let annotations = &claim.meta().annotations;
    let mut needed = record.clone();

    if let Directory::At(path) = claim.directory() {
        let (_, epoch) = split_copy_id(path.rsplit('_').next().unwrap_or_default());
        if record.epoch < epoch {
            needed.epoch = epoch;
            needed.last_epoch = epoch.max(record.last_epoch);
        }
    }
    if record.host_paths.is_none() {
        needed.host_paths = annotations.get(host_paths::ANNOTATION).and_then(|json| HostPaths::parse(json).ok());
    }
    let has_no_directory = matches!(claim.directory(), Directory::Unknown | Directory::NotMade);
    needed.awaits_restore |= has_no_directory && annotations.contains_key(AWAIT_RESTORE);

    // Only the policy says whether a PVC of another class is a disk image with a standby copy.
    let has_other_class = !matches!(claim.class(), "" | CLASS);
    let lacks_policy = record.policy.is_none() && has_other_class && claim.directory() != Directory::Unknown;
    if needed == record && !lacks_policy {
        return Ok(());
    }

    claim.uid().clone_into(&mut needed.uid);
    let policy = if lacks_policy { POLICY_HINT } else { "" };
    let wanted = format!("write a record that keeps the PVC's data: {}{policy}", needed.to_annotation());
    Err(Problem::found(format!("metadata.annotations[{}]", DataRecord::KEY), sent, wanted).into())
}

/// Copies an entry, or its absence.
pub(crate) fn copy(key: &str, from: &BTreeMap<String, String>, to: &mut BTreeMap<String, String>) {
    match from.get(key) {
        Some(value) => to.insert(key.to_owned(), value.clone()),
        None => to.remove(key),
    };
}
