//! The write rules (strategy) for StorageClasses.

use minipod_api_types::{StorageClass, inactive};
use minipod_proto::{claims, problem::Problem};
use serde_json::Value as Json;

use super::{drivers, problems};
use crate::{KindProperties, ObjectDraft, WriteContext, strategy::Strategy};

pub struct StorageClassStrategy;

impl Strategy for StorageClassStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties {
        immutable: &["provisioner", "parameters", "reclaimPolicy", "volumeBindingMode"],
        returns_deleted_object: true,
        ..KindProperties::DEFAULT
    };

    /// Earlier releases provisioned a node-local directory for PersistentVolumeClaims (PVCs) regardless of the classes.
    /// So a class applies to such PVCs only after a client has written it.
    fn prepare_write(&self, _: Option<&ObjectDraft>, new: &mut ObjectDraft, context: &WriteContext) {
        if context.client.is_some() && takes_claims_of_directories(new) {
            inactive::enforce(new.meta_mut());
        }
    }

    /// The manifest of Rancher's local-path-provisioner has a class with the name of the built-in one.
    fn refuse_change(&self, path: &str, old: &Json, new: &Json) -> Option<Problem> {
        let replaces_built_in = old["provisioner"] == claims::PROVISIONER && new["provisioner"] != old["provisioner"];
        (!replaces_built_in).then(|| Problem::immutable(path, &new[path]))
    }

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        problems(old, new, drivers::class, &[])
    }
}

/// Whether a class displaces the built-in one, or is an additional class of the built-in provisioner.
fn takes_claims_of_directories(draft: &ObjectDraft) -> bool {
    let class = draft.typed::<StorageClass>();
    let meta = draft.meta();
    class.displaces_built_in(meta) || (meta.name != claims::CLASS && class.provisioner == claims::PROVISIONER)
}
