//! A StorageClass.

use std::collections::BTreeMap;

use minipod_proto::{
    claim_data::Policy,
    claims,
    v1::{Document, ObjectMeta},
};
use serde::Deserialize;

use crate::volume::{ENFORCED, ReclaimPolicy};

/// The provisioner of a class whose volumes are made by hand.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
const IS_DEFAULT: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

/// The fields of a StorageClass that minipod reads.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct StorageClass {
    pub reclaim_policy: Option<ReclaimPolicy>,
    pub provisioner: String,
    pub allow_volume_expansion: bool,
    parameters: BTreeMap<String, String>,
    volume_binding_mode: BindingMode,
    allowed_topologies: Vec<TopologyTerm>,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
enum BindingMode {
    WaitForFirstConsumer,
    #[default]
    #[serde(other)]
    Immediate,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TopologyTerm {
    match_label_expressions: Vec<TopologyLabel>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct TopologyLabel {
    key: String,
    values: Vec<String>,
}

impl StorageClass {
    /// Reads a document. A class that cannot be read has the defaults.
    #[must_use]
    pub fn read(document: &Document) -> StorageClass {
        serde_json::from_str(&document.content).unwrap_or_default()
    }

    /// Whether a claim gets its volume only when its first pod has a node.
    #[must_use]
    pub fn waits_for_pod(&self) -> bool {
        self.volume_binding_mode == BindingMode::WaitForFirstConsumer
    }

    /// The program that makes PersistentVolumes for the class, unless that is nobody or minipod.
    #[must_use]
    pub fn external_provisioner(&self) -> Option<&str> {
        Some(self.provisioner.as_str()).filter(|name| !["", NO_PROVISIONER, claims::PROVISIONER].contains(name))
    }

    /// Whether `allowedTopologies` admits a node with these labels. An empty term admits no node.
    pub(crate) fn allows_topology(&self, labels: &BTreeMap<String, String>) -> bool {
        let has = |wanted: &TopologyLabel| labels.get(&wanted.key).is_some_and(|value| wanted.values.contains(value));
        let mut terms = self.allowed_topologies.iter().map(|term| &term.match_label_expressions);
        self.allowed_topologies.is_empty() || terms.any(|term| !term.is_empty() && term.iter().all(has))
    }
}

/// The settings for the directories of a class with the built-in provisioner. `None` for any other class, and for a
/// second such class that only an earlier release has written.
#[must_use]
pub fn directory_policy(class: &Document) -> Option<Policy> {
    let read = StorageClass::read(class);
    let has_effect = class.meta().name == claims::CLASS || class.meta().annotations.contains_key(ENFORCED);
    Policy::of_parameters(&read.parameters).ok().filter(|_| has_effect && read.provisioner == claims::PROVISIONER)
}

/// Whether a class is marked as the default.
#[must_use]
pub fn is_default(class: &ObjectMeta) -> bool {
    IS_DEFAULT.iter().any(|name| class.annotations.get(*name).is_some_and(|value| value == "true"))
}

/// Whether a class takes claims that would otherwise get a directory: it is another default class, or it has the name
/// of the built-in class and another provisioner.
#[must_use]
pub fn displaces_built_in(class: &Document) -> bool {
    if class.meta().name == claims::CLASS {
        StorageClass::read(class).provisioner != claims::PROVISIONER
    } else {
        is_default(class.meta())
    }
}
