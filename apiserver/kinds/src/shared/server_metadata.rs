//! Protects the annotations and labels that the server manages. A client's write leaves their stored values in place.
//! It is not rejected, because manifests exported from a cluster contain them.

use std::collections::BTreeMap;

use minipod_identity::user::MASTERS;
use minipod_kube_schema::RuleError;
use minipod_proto::{Kind, problem::Problem, v1::ObjectMeta};

use crate::{Subresource, WriteContext, properties_of};

pub(crate) const COPIED_LABELS: &str = "minipod.dev/copied-labels";
pub(crate) const COPIED_ANNOTATIONS: &str = "minipod.dev/copied-annotations";
/// An administrator sets this annotation to the key of a record, to replace or remove that record in the same write.
/// It is never stored.
const REPAIR: &str = "minipod.dev/repair";
/// Only minipod's own annotations can be repaired.
const OWN_PREFIX: &str = "minipod.dev/";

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
    /// When the sender is no administrator, or the stored object has no such record.
    pub fn take(
        stored: &ObjectMeta,
        sent: &mut ObjectMeta,
        context: &WriteContext,
    ) -> Result<Option<Repair>, RuleError> {
        let (Some(key), Some(user)) = (sent.annotations.remove(REPAIR), context.client) else { return Ok(None) };
        if !user.is_in(MASTERS) {
            return Err(RuleError::Forbidden(format!("the annotation {REPAIR} is only for the group {MASTERS}")));
        }
        if !key.starts_with(OWN_PREFIX) || !stored.annotations.contains_key(&key) {
            let wanted = format!("the key of a stored annotation that begins with {OWN_PREFIX}");
            return Err(Problem::found(format!("metadata.annotations[{REPAIR}]"), key, wanted).into());
        }

        Ok(Some(Repair { value: sent.annotations.get(&key).cloned(), key }))
    }

    /// Overrides the rules that have restored the stored record.
    pub fn apply(self, meta: &mut ObjectMeta) {
        match self.value {
            Some(value) => meta.annotations.insert(self.key, value),
            None => meta.annotations.remove(&self.key),
        };
    }
}

/// Copies an entry, or its absence.
pub(crate) fn copy(key: &str, from: &BTreeMap<String, String>, to: &mut BTreeMap<String, String>) {
    match from.get(key) {
        Some(value) => to.insert(key.to_owned(), value.clone()),
        None => to.remove(key),
    };
}
