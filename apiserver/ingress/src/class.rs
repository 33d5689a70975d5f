//! Decides which Ingresses the gateway serves.

use std::collections::{BTreeMap, BTreeSet};

use minipod_routing::CONTROLLER;
use serde::Deserialize;

use crate::objects::{self, IngressSpec, WithSpec};

/// The annotation that makes an IngressClass a default class.
pub const IS_DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";
/// The annotation that named an Ingress's class before `ingressClassName` existed.
const OLD_ANNOTATION: &str = "kubernetes.io/ingress.class";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    /// Of an IngressClass.
    controller: String,
    /// Of an Ingress.
    ingress_class_name: Option<String>,
}

fn spec(content: &str) -> Spec {
    objects::read::<WithSpec<Spec>>(content).unwrap_or_default().spec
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
        if spec(content).controller == CONTROLLER {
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

/// The names of the Services that an Ingress leads to, whichever controller serves it. `content` is its JSON.
#[must_use]
pub fn services_of_ingress(content: &str) -> Vec<String> {
    let spec = objects::read::<WithSpec<IngressSpec>>(content).unwrap_or_default().spec;
    let of_rules = spec.rules.into_iter().flat_map(|rule| rule.http.paths).map(|path| path.backend);
    of_rules.chain(spec.default_backend).filter_map(|backend| Some(backend.service?.name)).collect()
}
