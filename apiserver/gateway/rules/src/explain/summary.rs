//! Reads the class and hosts of an Ingress for `minictl why`. The routing table has no information about Ingresses that
//! the gateway (minipod's ingress proxy) does not serve.

use std::collections::BTreeSet;

use minipod_api_types::{ClusterView, Ingress, IngressClass, IngressSpec, SharedObject};
use minipod_routing::{CLASS, CONTROLLER};

use crate::ingress::classes_in;

/// The class and the hosts of an Ingress.
pub struct IngressSummary {
    /// `NAMESPACE/NAME`.
    pub key: String,
    class: Option<String>,
    /// Whether it has `spec.ingressClassName`, which needs an IngressClass. The older annotation does not.
    has_class_field: bool,
    /// Whether its status has an address. The gateway removes its own from an Ingress that it does not serve.
    has_address: bool,
    /// The empty host stands for rules without a host, and for a default backend without rules.
    pub(super) hosts: BTreeSet<String>,
}

impl IngressSummary {
    /// Reads an Ingress.
    #[must_use]
    pub fn read(object: &SharedObject) -> IngressSummary {
        let spec = object.content::<Ingress>().map(|ingress| &ingress.spec);
        let rules = spec.into_iter().flat_map(|spec| &spec.rules);
        let mut hosts: BTreeSet<String> = rules.map(|rule| rule.host.clone()).collect();
        if hosts.is_empty() && spec.is_some_and(|spec| spec.default_backend.is_some()) {
            hosts.insert(String::new());
        }
        let class = spec.and_then(|spec| spec.class(object.meta())).map(str::to_owned);
        let has_class_field = class.is_some() && !object.meta().annotations.contains_key(IngressSpec::CLASS_ANNOTATION);
        let has_address =
            object.content::<Ingress>().is_some_and(|ingress| !ingress.status.load_balancer.ingress.is_empty());
        IngressSummary { key: object.key(), class, has_class_field, has_address, hosts }
    }

    /// Whether another ingress controller may be responsible for the Ingress.
    pub(super) fn may_have_other_controller(&self, view: &dyn ClusterView) -> bool {
        let classes = view.list_typed::<IngressClass>("");
        let mut foreign = classes.iter().filter(|class| class.spec.controller != CONTROLLER);
        self.has_address || foreign.any(|class| !self.has_class_field || self.class.as_deref() == Some(class.name()))
    }

    /// Why the built-in gateway is not responsible for the Ingress.
    pub fn class_problem(&self, view: &dyn ClusterView) -> Option<String> {
        if classes_in(view).serves(self.class.as_deref()) {
            return None;
        }

        let problem = match &self.class {
            None => "has no class, and the gateway's class is not the only default".to_owned(),
            Some(class) => match view.get_typed::<IngressClass>(class) {
                Some(found) => format!("has the class {class} of the controller {}", found.spec.controller),
                None => format!("has the class {class}, and there is no such IngressClass"),
            },
        };

        let is_named = self.class.as_deref() == Some(CLASS);
        let advice = if is_named { String::new() } else { format!(". The gateway's ingressClassName is {CLASS}") };
        Some(format!("Ingress {} {problem}{advice}", self.key))
    }
}
