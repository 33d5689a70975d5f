//! PersistentVolumes and the kinds of storage.k8s.io and resource.k8s.io, and the checks that they share.

pub(crate) mod csi_driver;
pub(crate) mod csi_node;
pub(crate) mod csi_storage_capacity;
pub(crate) mod device_class;
mod devices;
mod drivers;
pub(crate) mod persistent_volume;
pub(crate) mod resource_claim;
pub(crate) mod resource_claim_template;
pub(crate) mod resource_slice;
pub(crate) mod storage_class;
#[cfg(test)]
mod tests;
pub(crate) mod volume_attachment;
pub(crate) mod volume_attributes_class;

use minipod_kube_schema::rules::at;
use minipod_proto::{names::Check, problem::Problem, v1::ObjectMeta, validate::ratchet};

use crate::{KindProperties, ObjectDraft, strategy::Strategy};

/// Validates one JSON-encoded object.
type Validator = fn(&ObjectDraft) -> Vec<Problem>;

/// The write rules (strategy) of a kind that needs only validation, by [`problems`].
pub struct CheckedStrategy {
    properties: KindProperties,
    validator: Validator,
    immutable: &'static [&'static str],
}

impl Strategy for CheckedStrategy {
    type Resource = ObjectDraft;

    fn properties(&self) -> &KindProperties {
        &self.properties
    }

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        problems(old, new, self.validator, self.immutable)
    }
}

/// The validation errors that `new` has and `old` does not, plus any changes at the `immutable` paths.
fn problems(old: Option<&ObjectDraft>, new: &ObjectDraft, validator: Validator, immutable: &[&str]) -> Vec<Problem> {
    let mut found = validator(new);
    let Some(old) = old.map(ObjectDraft::with_schema_defaults) else { return found };
    let before = old.to_json();
    let after = new.to_json();
    ratchet(&mut found, &validator(&old), &before, &after);
    let changed = immutable.iter().filter(|path| at(&before, path) != at(&after, path));
    found.extend(changed.map(|path| Problem::immutable(*path, at(&after, path))));
    found
}

/// Validates a required name.
pub(crate) fn name(path: impl Into<String>, value: &str, check: fn(&str) -> Check) -> Option<Problem> {
    let wanted = check(value).err()?;
    Some(if value.is_empty() { Problem::required(path, wanted) } else { Problem::invalid(path, value, wanted) })
}

/// Adds a protection finalizer, unless the object is being deleted.
pub(crate) fn protect(meta: &mut ObjectMeta, finalizer: &str) {
    if meta.deletion_timestamp.is_none() && !meta.finalizers.iter().any(|other| other == finalizer) {
        meta.finalizers.push(finalizer.to_owned());
    }
}
