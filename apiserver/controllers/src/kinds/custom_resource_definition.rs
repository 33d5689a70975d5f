//! The fields of a CustomResourceDefinition that the garbage collector reads.

use serde::Deserialize;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Spec {
    pub names: Names,
    pub scope: Scope,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Names {
    pub kind: String,
    pub plural: String,
}

#[derive(Debug, Clone, Copy, Default, Deserialize, PartialEq, Eq)]
pub(crate) enum Scope {
    Namespaced,
    #[default]
    #[serde(other)]
    Cluster,
}
