//! The fields of a StorageClass that the binder reads.

use minipod_proto::Kind;
use serde::Deserialize;

use crate::{View, kinds::persistent_volume::ReclaimPolicy};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct StorageClass {
    pub reclaim_policy: Option<ReclaimPolicy>,
    pub provisioner: String,
    pub volume_binding_mode: BindingMode,
}

#[derive(Default, Deserialize, PartialEq)]
pub(super) enum BindingMode {
    WaitForFirstConsumer,
    #[default]
    #[serde(other)]
    Immediate,
}

impl StorageClass {
    /// The class with this name. A class that does not exist has the defaults.
    pub(super) fn get(view: &dyn View, name: &str) -> StorageClass {
        let stored = view.get(Kind::StorageClass, name);
        let content = stored.as_ref().and_then(|class| class.as_document()).map(|class| class.content.as_str());
        content.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }
}
