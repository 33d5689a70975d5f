//! The write rules (strategy) for StorageClasses.

use minipod_proto::{claims, problem::Problem};
use serde_json::Value as Json;

use super::{drivers, problems};
use crate::{KindProperties, ObjectDraft, strategy::Strategy};

pub struct StorageClassStrategy;

impl Strategy for StorageClassStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties {
        immutable: &["provisioner", "parameters", "reclaimPolicy", "volumeBindingMode"],
        returns_deleted_object: true,
        ..KindProperties::DEFAULT
    };

    /// The manifest of Rancher's local-path-provisioner has a class with the name of the built-in one.
    fn refuse_change(&self, path: &str, old: &Json, new: &Json) -> Option<Problem> {
        let replaces_built_in = old["provisioner"] == claims::PROVISIONER && new["provisioner"] != old["provisioner"];
        (!replaces_built_in).then(|| Problem::immutable(path, &new[path]))
    }

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        problems(old, new, drivers::class, &[])
    }
}
