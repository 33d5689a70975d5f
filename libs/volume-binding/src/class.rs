//! Identifies the StorageClasses that use the built-in provisioner, which backs each PersistentVolumeClaim (PVC) with a
//! directory on a node.

use minipod_api_types::{StorageClass, TypedObject, inactive};
use minipod_proto::{claim_data::Policy, claims};

/// The settings for the directories of a class with the built-in provisioner. `None` for any other class, and for a
/// second such class that only an earlier release has written.
#[must_use]
pub fn directory_policy(class: &TypedObject<StorageClass>) -> Option<Policy> {
    let has_effect = class.name() == claims::CLASS || inactive::is_enforced(class.meta());
    Policy::of_parameters(&class.parameters).ok().filter(|_| has_effect && class.provisioner == claims::PROVISIONER)
}
