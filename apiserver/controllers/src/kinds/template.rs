//! The fields of a template of pods or claims that the controllers read. Copies and hashes start from the stored JSON.

use std::collections::BTreeMap;

use minipod_kube_schema::defaults;
use minipod_proto::{Kind, v1::ObjectMeta};
use serde::Deserialize;
use serde_json::{Value as Json, json};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Template {
    pub metadata: Metadata,
    pub spec: Spec,
}

impl Template {
    pub fn of(json: &Json) -> Template {
        crate::lenient::read(json)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metadata {
    pub name: String,
    pub labels: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Spec {
    pub restart_policy: RestartPolicy,
}

#[derive(Debug, Clone, Copy, Default, Deserialize, PartialEq, Eq)]
pub(crate) enum RestartPolicy {
    OnFailure,
    Never,
    #[default]
    #[serde(other)]
    Always,
}

/// A template with today's defaults, and without unset fields. Two templates have the same meaning if these forms are
/// equal, also if another version or Kubernetes has written one of them.
pub(crate) fn meaning(template: &Json) -> Json {
    let mut content = json!({"template": template});
    defaults::apply_to_json(Kind::PodTemplate, &mut ObjectMeta::default(), &mut content);
    content
}
