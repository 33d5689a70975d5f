//! Decides whether a workload may sleep. It may not if some of its clients could not wake it.

use minipod_kube_schema::selection::{POD_INDEX, POD_NAME};
use minipod_proto::{
    Kind, Resource,
    sleep::Depth,
    v1::{Object, Pod},
};
use minipod_routing::{
    CONTROLLER,
    class::{Classes, class_of},
    gateway_api::{ApiKind, GROUP},
};

use super::services::{has_labels, mentions, selector_of, selects, services_of};
use crate::{
    View, endpoints,
    kinds::{
        route::{Ingress, Route},
        service::{Service, TrafficPolicy},
    },
    lenient,
    owner::Owner,
    policies::NamespacePolicies,
    users,
};

/// The message for a workload that stays awake. `present` has its pods, which a webhook or an operator may have
/// changed.
pub(super) fn refusal(workload: &Owner, depth: Depth, present: &[&Pod], view: &dyn View) -> Option<String> {
    let pod = users::first_pod_of(&workload.object, view)?;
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

/// A stopped workload has only the labels of its `next` pod, so nothing may depend on others.
fn of_added_labels(workload: &Owner, next: &Pod, present: &[&Pod], view: &dyn View) -> Option<String> {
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
    let likely = |kind| view.list(kind, namespace).into_iter().filter(|it| added.iter().any(|key| mentions(it, key)));
    let service = likely(Kind::Service).filter_map(Owner::of).find(|service| {
        let selector = selector_of(service);
        !selects(&selector, workload) && present.iter().any(|pod| has_labels(pod, &selector))
    });
    let selecting = service.map(|it| format!("the Service {}", it.name())).or_else(|| {
        likely(Kind::NetworkPolicy).next()?;
        let policies = NamespacePolicies::read(view, namespace);
        let key = present.iter().find_map(|pod| policies.admitting_only(&pod.meta().labels, &next.meta().labels))?;
        Some(format!("the NetworkPolicy {key}"))
    })?;
    Some(format!("{selecting} selects its pods by a label that the template lacks"))
}

/// NetworkPolicies need the number of a port to judge a connection.
fn of_added_ports(services: &[Owner], next: &Pod, present: &[&Pod], view: &dyn View) -> Option<String> {
    let pod = present.first()?;
    let service = services.iter().find(|service| {
        let ports = Service::from_json(&service.json).spec.ports;
        ports.iter().any(|port| endpoints::resolve(port, next).is_none() && endpoints::resolve(port, pod).is_some())
    })?;
    let has_policies = !view.list(Kind::NetworkPolicy, pod.namespace()).is_empty();
    has_policies
        .then(|| format!("the Service {} names a port that neither the template nor a Sidecar has", service.name()))
}

fn of_service(service: &Owner) -> Option<String> {
    let spec = Service::from_json(&service.json).spec;
    let property = if spec.is_headless() {
        "is headless".to_owned()
    } else if spec.publish_not_ready_addresses {
        "has publishNotReadyAddresses".to_owned()
    } else if [spec.internal_traffic_policy, spec.external_traffic_policy].contains(&TrafficPolicy::Local) {
        "has the traffic policy Local".to_owned()
    } else {
        let port = spec.ports.iter().find(|port| port.protocol() != "TCP")?;
        format!("has the {} port {}", port.protocol(), port.port)
    };
    Some(format!("the Service {} {property}", service.name()))
}

/// Other controllers call the endpoints, and not the Service.
fn of_ingresses(service: &Owner, view: &dyn View) -> Option<String> {
    let mut ingresses = view.list(Kind::Ingress, &service.meta().namespace);
    let leads_to_it = |ingress: Owner| lenient::read::<Ingress>(&ingress.json).leads_to(service.name());
    ingresses.retain(|it| mentions(it, service.name()) && Owner::of(it.clone()).is_some_and(leads_to_it));
    let mut classes = Classes::default();
    for class in view.list(Kind::IngressClass, "") {
        classes.add(&class.meta().name, &class.meta().annotations, content(&class));
    }
    let foreign =
        ingresses.iter().find(|it| !classes.serves(class_of(&it.meta().annotations, content(it)).as_deref()))?;
    Some(format!("the Ingress {} belongs to another ingress controller", foreign.meta().name))
}

fn of_routes(service: &Owner, view: &dyn View) -> Option<String> {
    ApiKind::ROUTES.into_iter().find_map(|kind| {
        let routes = view.custom_resources(&format!("{GROUP}/{}/", kind.plural()), &service.meta().namespace);
        let foreign =
            routes.into_iter().filter(|it| mentions(it, service.name())).filter_map(Owner::of).find(|stored| {
                let route: Route = lenient::read(&stored.json);
                route.leads_to(service.name()) && route.controllers().any(|controller| controller != CONTROLLER)
            })?;
        Some(format!("the {} {} belongs to another ingress controller", kind.name(), foreign.name()))
    })
}

fn content(object: &Object) -> &str {
    object.as_document().map_or("", |document| &document.content)
}
