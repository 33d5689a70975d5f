//! The spec of a ResourceQuota.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::workload::Workload;

pub(crate) type ResourceQuota = Workload<Spec>;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Spec {
    pub hard: BTreeMap<String, String>,
    pub scopes: Vec<Scope>,
    pub scope_selector: ScopeSelector,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ScopeSelector {
    pub match_expressions: Vec<Requirement>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Requirement {
    pub scope_name: Scope,
    pub operator: Operator,
    pub values: Vec<String>,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
pub(crate) enum Scope {
    Terminating,
    NotTerminating,
    BestEffort,
    NotBestEffort,
    PriorityClass,
    CrossNamespacePodAffinity,
    #[default]
    #[serde(other)]
    Other,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
pub(crate) enum Operator {
    In,
    NotIn,
    DoesNotExist,
    #[default]
    #[serde(other)]
    Exists,
}
