//! Identifies the StorageClasses that use the built-in provisioner, which backs each PVC with a
//! directory on a node.

use minipod_api_types::{StorageClass, TypedObject, inactive};
use minipod_proto::{volume_data::Policy, claims};

/// The volume settings of a class with the built-in provisioner. `None` for any other class, and for an additional such
/// class that an earlier release stored and no client has written since.
#[must_use]
pub fn directory_policy(class: &TypedObject<StorageClass>) -> Option<Policy> {
    let has_effect = class.name() == claims::CLASS || inactive::is_enforced(class.meta());
    Policy::of_parameters(&class.parameters).ok().filter(|_| has_effect && class.provisioner == claims::PROVISIONER)
}
