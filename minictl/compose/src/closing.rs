//! Decides how `compose up` closes the ports and routes that were removed from the Compose files. That is its first
//! change, so that no failing service can leave them open. No I/O.

use minictl_core::commands::apply::LAST_APPLIED;
use minipod_api_types::{Ingress, IngressRule, JsonField, NetworkPolicy, Service, ServicePort, ServiceType};
use minipod_proto::publishing::{ALL_NODES, NODES_ANNOTATION};
use minipod_proto::v1::Object;
use minipod_proto::{Kind, templates};
use serde_json::{Value, json};

use super::stored::service_of;

/// One write that closes ports or routes.
pub struct PortClosing<'a> {
    pub stored: &'a Object,
    /// A merge patch. `None` deletes the object.
    pub patch: Option<Value>,
}

/// Whether an object lets clients in from outside the cluster.
pub fn accepts_external_traffic(object: &Object) -> bool {
    match object.kind_of() {
        Some(Kind::Ingress) => true,
        Some(Kind::Service) => {
            matches!(Service::of(object).spec.r#type, ServiceType::LoadBalancer | ServiceType::NodePort)
        }
        _ => false,
    }
}

impl<'a> PortClosing<'a> {
    /// For an object that `up` is going to remove.
    pub fn of_obsolete(stored: &'a Object) -> Option<Self> {
        if accepts_external_traffic(stored) || templates::pod_of(stored).is_some_and(|pod| pod.spec().host_network) {
            return Some(PortClosing { stored, patch: None });
        }

        // A service's own NetworkPolicy opens its published ports to all pods. The rest of it must outlive the old
        // pods.
        let is_own_policy = stored.kind_of() == Some(Kind::NetworkPolicy) && service_of(stored.meta()).is_some();
        let opens_ports = is_own_policy && !NetworkPolicy::of(stored).spec.ingress.is_empty();
        opens_ports.then(|| PortClosing { stored, patch: Some(json!({"spec": {"ingress": null}})) })
    }

    /// For an object that stays, and may lose some of its ports, nodes or routes.
    pub fn of_changed(stored: &'a Object, planned: &Object) -> Option<Self> {
        if !accepts_external_traffic(planned) {
            return None;
        }

        if planned.kind_of() == Some(Kind::Ingress) {
            let wanted = Ingress::of(planned).spec;
            let rules = narrowed(&Ingress::of(stored).spec.rules, &wanted.rules, is_same_route)?;
            let spec = json!({"rules": rules.write(), "tls": (!wanted.tls.is_empty()).then(|| wanted.tls.write())});
            return Some(PortClosing { stored, patch: Some(json!({"spec": spec})) });
        }

        let mut patch = Value::Null;
        if let Some(ports) = narrowed(&Service::of(stored).spec.ports, &Service::of(planned).spec.ports, is_same_port) {
            patch["spec"]["ports"] = ports.write();
        }
        if let Some(selector) = new_node_selector(stored, planned) {
            patch["metadata"]["annotations"][NODES_ANNOTATION] = selector.into();

            // If this `up` fails, the next one must still know that the selector is not the user's own.
            let applied = stored.meta().annotations.get(LAST_APPLIED);
            if let Some(mut applied) = applied.and_then(|text| serde_json::from_str::<Value>(text).ok())
                && let Some(metadata) = applied.get_mut("metadata").and_then(Value::as_object_mut)
                && let Some(annotations) = metadata.entry("annotations").or_insert(json!({})).as_object_mut()
            {
                annotations.insert(NODES_ANNOTATION.to_owned(), selector.into());
                patch["metadata"]["annotations"][LAST_APPLIED] = format!("{applied}\n").into();
            }
        }
        (!patch.is_null()).then_some(PortClosing { stored, patch: Some(patch) })
    }

    /// Whether it does more than change the nodes that publish a Service.
    pub fn removes_ports(&self) -> bool {
        self.patch.as_ref().is_none_or(|patch| patch.get("spec").is_some())
    }
}

/// The planned selector of a Service's nodes, if it may exclude a node that publishes the Service now.
fn new_node_selector<'a>(stored: &Object, planned: &'a Object) -> Option<&'a str> {
    let selector = planned.meta().annotations.get(NODES_ANNOTATION)?;
    let is_new = stored.meta().annotations.get(NODES_ANNOTATION) != Some(selector);
    (is_new && selector.trim() != ALL_NODES).then_some(selector)
}

/// The open entries that are still wanted, or `None` if all are. New entries are added when their service is applied,
/// unless the list would be empty. That is invalid, and deleting the object would drop restrictions that the user has
/// added to it.
fn narrowed<T: Clone>(open: &[T], wanted: &[T], is_same: fn(&T, &T) -> bool) -> Option<Vec<T>> {
    let staying: Vec<T> = open.iter().filter(|old| wanted.iter().any(|new| is_same(old, new))).cloned().collect();
    if staying.len() == open.len() {
        return None;
    }

    Some(if staying.is_empty() { wanted.to_vec() } else { staying })
}

fn is_same_port(old: &ServicePort, new: &ServicePort) -> bool {
    old.port == new.port && old.protocol == new.protocol
}

fn is_same_route(old: &IngressRule, new: &IngressRule) -> bool {
    let old_paths = old.http().paths.iter().map(|path| &path.path);
    let new_paths = new.http().paths.iter().map(|path| &path.path);

    old.host == new.host && old_paths.eq(new_paths)
}
