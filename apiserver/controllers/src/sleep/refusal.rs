//! Decides whether an idle workload may sleep (be paused or scaled to zero). It may not if some of its clients would be
//! unable to wake it.

use minipod_api_types::{
    Ingress, NetworkPolicy, Protocol, Service, SharedObject, TrafficPolicy, TypedObject, service_traffic::other_proxy,
};
use minipod_apiserver_gateway_rules::{gateway_api::ApiObject, ingress::classes_in};
use minipod_decisions::service_selection::{selects, selects_pod, services_of};
use minipod_kube_schema::selection::{POD_INDEX, POD_NAME};
use minipod_proto::{
    Kind, Resource,
    sleep::Depth,
    v1::{LabelSelector, Pod},
};
use minipod_routing::gateway_api::{ApiKind, GROUP};

use crate::{ClusterView, consumers, owner::StoredDocument, pods, policies::NamespacePolicies};

/// Why a workload must stay awake. `present` holds its current pods, which a webhook or an operator may have mutated.
pub(super) fn refusal(
    workload: &StoredDocument,
    depth: Depth,
    present: &[&Pod],
    view: &dyn ClusterView,
) -> Option<String> {
    let pod = consumers::first_pod_of(&workload.object, view)?;
    let all = || present.iter().copied().chain([&pod]);
    if all().any(|pod| pod.spec().host_network) {
        return Some(
            "it cannot sleep, because pods with hostNetwork have no address whose use the node can see".into(),
        );
    }

    if depth == Depth::Freeze {
        return None;
    }

    let services = services_of(workload, view);
    let mut ports = all().flat_map(|pod| pod.spec().all_containers()).flat_map(|container| &container.ports);
    let of_pod = ports.find_map(|port| match port.protocol.as_str() {
        "" | "TCP" => (port.host_port != 0).then(|| format!("its pods have the hostPort {}", port.host_port)),
        other => Some(format!("its pods have the {other} port {}", port.container_port)),
    });
    let cause = of_pod
        .or_else(|| of_added_labels(workload, &pod, present, view))
        .or_else(|| of_added_ports(&services, &pod, present, view))
        .or_else(|| services.is_empty().then(|| "no Service selects its pods".to_owned()))
        .or_else(|| services.iter().find_map(of_service))
        .or_else(|| {
            services.iter().find_map(|service| of_ingresses(service, view).or_else(|| of_routes(service, view)))
        })?;
    Some(format!("it cannot sleep with the depth Stop, because {cause}. Change that, or use the depth Freeze"))
}

/// A workload that is scaled to zero has only the labels of its `next` pod, so nothing may depend on labels that were
/// added to its running pods.
fn of_added_labels(workload: &StoredDocument, next: &Pod, present: &[&Pod], view: &dyn ClusterView) -> Option<String> {
    let labels = present.iter().flat_map(|pod| &pod.meta().labels);
    let mut added: Vec<&str> = labels
        .filter(|(key, value)| next.meta().labels.get(*key) != Some(value))
        .map(|(key, _)| key.as_str())
        .filter(|key| ![POD_NAME, POD_INDEX].contains(key))
        .collect();
    added.sort_unstable();
    added.dedup();
    if added.is_empty() {
        return None;
    }

    let namespace = &workload.meta().namespace;
    let service = view.list_typed::<Service>(namespace).into_iter().find(|service| {
        service.spec.selector.keys().any(|key| added.contains(&key.as_str()))
            && !selects(service, workload)
            && present.iter().any(|pod| selects_pod(service, pod))
    });
    let selecting = service.map(|service| format!("the Service {}", service.name())).or_else(|| {
        let stored = view.list_typed::<NetworkPolicy>(namespace);
        stored.iter().flat_map(|policy| policy.spec.pod_selectors()).find(|selector| tests_any(selector, &added))?;
        let policies = NamespacePolicies::read(view, namespace);
        let key = present.iter().find_map(|pod| policies.admitting_only(&pod.meta().labels, &next.meta().labels))?;
        Some(format!("the NetworkPolicy {key}"))
    })?;
    Some(format!("{selecting} selects its pods by a label that the template lacks"))
}

fn tests_any(selector: &LabelSelector, labels: &[&str]) -> bool {
    let mut keys = selector.match_labels.keys().chain(selector.match_expressions.iter().map(|test| &test.key));
    keys.any(|key| labels.contains(&key.as_str()))
}

/// NetworkPolicies need the port number to evaluate a connection.
fn of_added_ports(
    services: &[TypedObject<Service>],
    next: &Pod,
    present: &[&Pod],
    view: &dyn ClusterView,
) -> Option<String> {
    let pod = present.first()?;
    let service = services.iter().find(|service| {
        let ports = &service.spec.ports;
        ports.iter().any(|port| {
            pods::resolve_target_port(port, next).is_none() && pods::resolve_target_port(port, pod).is_some()
        })
    })?;
    let has_policies = !view.list(Kind::NetworkPolicy, pod.namespace()).is_empty();
    has_policies
        .then(|| format!("the Service {} names a port that neither the template nor a Sidecar has", service.name()))
}

fn of_service(service: &TypedObject<Service>) -> Option<String> {
    let spec = &service.spec;
    let property = if spec.is_headless() {
        "is headless".to_owned()
    } else if let Some(label) = other_proxy(service.meta()) {
        format!("has the label {label}")
    } else if spec.publish_not_ready_addresses {
        "has publishNotReadyAddresses".to_owned()
    } else if [&spec.internal_traffic_policy, &spec.external_traffic_policy].contains(&&TrafficPolicy::Local) {
        "has the traffic policy Local".to_owned()
    } else {
        let port = spec.ports.iter().find(|port| port.protocol != Protocol::TCP)?;
        format!("has the {} port {}", port.protocol, port.port)
    };
    Some(format!("the Service {} {property}", service.name()))
}

/// Third-party ingress controllers connect to the endpoints directly, bypassing the Service.
fn of_ingresses(service: &TypedObject<Service>, view: &dyn ClusterView) -> Option<String> {
    let mut ingresses = view.list_typed::<Ingress>(&service.meta().namespace);
    ingresses.retain(|ingress| ingress.spec.leads_to(service.name()));
    let classes = classes_in(view);
    let foreign = ingresses.iter().find(|ingress| !classes.serves(ingress.spec.class(ingress.meta())))?;
    Some(format!("the Ingress {} belongs to another ingress controller", foreign.meta().name))
}

fn of_routes(service: &TypedObject<Service>, view: &dyn ClusterView) -> Option<String> {
    ApiKind::ROUTES.into_iter().find_map(|kind| {
        let routes = view.custom_resources(&format!("{GROUP}/{}/", kind.plural()), &service.meta().namespace);
        let foreign = routes.iter().find(|route| is_foreign_route_to(kind, route, service.name()))?;
        Some(format!("the {} {} belongs to another ingress controller", kind.name(), foreign.meta().name))
    })
}

fn is_foreign_route_to(kind: ApiKind, stored: &SharedObject, service: &str) -> bool {
    let route = stored.decoded().custom_content(|object| ApiObject::of(kind, object));
    route.is_some_and(|route| route.status.has_foreign_parent() && route.leads_to(service))
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{Document, Object};
    use minipod_routing::CONTROLLER;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_route_of_another_controller_to_the_service_counts() {
        for (backend, controller, want) in [("s", "other", true), ("s", CONTROLLER, false), ("t", "other", false)] {
            let spec = json!({"hostnames": ["s"], "rules": [{"backendRefs": [{"name": backend, "port": 80}]}]});
            let content = json!({"spec": spec, "status": {"parents": [{"controllerName": controller}]}}).to_string();
            let route = SharedObject::from(Object::from(Document { content, ..Document::default() }));
            assert_eq!(is_foreign_route_to(ApiKind::HttpRoute, &route, "s"), want, "{backend} of {controller}");
        }
    }
}
