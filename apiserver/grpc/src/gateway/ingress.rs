//! Reads the class and the hosts of an Ingress. The gateway's table knows nothing of an Ingress that it does not serve.

use std::collections::BTreeSet;

use minipod_controllers::View;
use minipod_proto::{Kind, v1::Object};
use minipod_routing::CLASS;
use minipod_routing::class::{Classes, class_of};
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};

/// The class and the hosts of an Ingress.
pub(super) struct Ingress {
    /// `NAMESPACE/NAME`.
    pub key: String,
    class: Option<String>,
    /// The empty host stands for rules without a host, and for a default backend without rules.
    pub hosts: BTreeSet<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WithSpec<T: Default> {
    spec: T,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct IngressSpec {
    default_backend: Option<IgnoredAny>,
    rules: Option<Vec<Rule>>,
}

#[derive(Deserialize)]
struct Rule {
    host: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ClassSpec {
    controller: String,
}

fn content(object: &Object) -> &str {
    object.as_document().map_or("", |document| &document.content)
}

fn spec<T: Default + DeserializeOwned>(object: &Object) -> T {
    serde_json::from_str::<WithSpec<T>>(content(object)).unwrap_or_default().spec
}

impl Ingress {
    pub fn read(object: &Object) -> Ingress {
        let spec: IngressSpec = spec(object);
        let rules = spec.rules.unwrap_or_default();
        let mut hosts: BTreeSet<String> = rules.into_iter().map(|rule| rule.host.unwrap_or_default()).collect();
        if hosts.is_empty() && spec.default_backend.is_some() {
            hosts.insert(String::new());
        }
        Ingress { key: object.key(), class: class_of(&object.meta().annotations, content(object)), hosts }
    }

    /// Why the Ingress is not one for the gateway.
    pub fn class_problem(&self, view: &dyn View) -> Option<String> {
        let mut classes = Classes::default();
        for class in view.list(Kind::IngressClass, "") {
            classes.add(&class.meta().name, &class.meta().annotations, content(&class));
        }
        if classes.serves(self.class.as_deref()) {
            return None;
        }
        let problem = match &self.class {
            None => "has no class, and the gateway's class is not the only default".to_owned(),
            Some(class) => match view.get(Kind::IngressClass, class) {
                Some(it) => format!("has the class {class} of the controller {}", spec::<ClassSpec>(&it).controller),
                None => format!("has the class {class}, and there is no such IngressClass"),
            },
        };
        let is_named = self.class.as_deref() == Some(CLASS);
        let advice = if is_named { String::new() } else { format!(". The gateway's ingressClassName is {CLASS}") };
        Some(format!("Ingress {} {problem}{advice}", self.key))
    }
}
