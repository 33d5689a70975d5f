//! Identifies the StorageClasses that use the built-in provisioner, which backs each PVC with a
//! directory on a node.

use minipod_api_types::{StorageClass, TypedObject};
use minipod_proto::{claims, volume_data::Policy};

/// The volume settings of a class with the built-in provisioner. `None` for any other class.
#[must_use]
pub fn directory_policy(class: &TypedObject<StorageClass>) -> Option<Policy> {
    if class.provisioner != claims::PROVISIONER {
        return None;
    }

    Policy::of_parameters(&class.parameters).ok()
}
