//! The fields of a ControllerRevision.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ControllerRevision {
    pub revision: i64,
    pub data: Patch,
}

/// A strategic merge patch that restores the template of a workload.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Patch {
    pub spec: PatchSpec,
}

#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PatchSpec {
    /// The template stays JSON, because each of its fields counts for the hash.
    pub template: Json,
}
