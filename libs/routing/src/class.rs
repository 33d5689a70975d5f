//! Decides which Ingresses the gateway serves.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use crate::CONTROLLER;

/// The annotation that makes an IngressClass a default class.
pub const IS_DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";
/// The annotation that named an Ingress's class before `ingressClassName` existed.
const OLD_ANNOTATION: &str = "kubernetes.io/ingress.class";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    /// Of an IngressClass.
    controller: Option<String>,
    /// Of an Ingress.
    ingress_class_name: Option<String>,
}

fn spec(content: &str) -> Spec {
    #[derive(Deserialize)]
    struct WithSpec {
        spec: Spec,
    }
    serde_json::from_str(content).map(|object: WithSpec| object.spec).unwrap_or_default()
}

/// The class that an Ingress names. `content` is its JSON. The field counts before the old annotation.
#[must_use]
pub fn class_of(annotations: &BTreeMap<String, String>, content: &str) -> Option<String> {
    spec(content).ingress_class_name.or_else(|| annotations.get(OLD_ANNOTATION).cloned())
}

/// The IngressClasses of a cluster.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Classes {
    ours: BTreeSet<String>,
    has_own_default: bool,
    has_other_default: bool,
}

impl Classes {
    /// Adds an IngressClass. `content` is its JSON.
    pub fn add(&mut self, name: &str, annotations: &BTreeMap<String, String>, content: &str) {
        let is_default = annotations.get(IS_DEFAULT).is_some_and(|value| value == "true");
        if spec(content).controller.as_deref() == Some(CONTROLLER) {
            self.ours.insert(name.to_owned());
            self.has_own_default |= is_default;
        } else {
            self.has_other_default |= is_default;
        }
    }

    /// Whether the gateway serves an Ingress of this [class](class_of).
    #[must_use]
    pub fn serves(&self, class: Option<&str>) -> bool {
        class.map_or(self.has_own_default && !self.has_other_default, |class| self.ours.contains(class))
    }
}
