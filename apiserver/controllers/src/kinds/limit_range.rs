//! The spec of a LimitRange.

use std::collections::BTreeMap;

use serde::Deserialize;

/// Quantities by resource.
pub(crate) type Amounts = BTreeMap<String, String>;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Spec {
    pub limits: Vec<Item>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Item {
    pub r#type: LimitType,
    pub min: Amounts,
    pub max: Amounts,
    pub default: Amounts,
    pub default_request: Amounts,
    pub max_limit_request_ratio: Amounts,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
pub(crate) enum LimitType {
    Container,
    Pod,
    PersistentVolumeClaim,
    #[default]
    #[serde(other)]
    Other,
}
