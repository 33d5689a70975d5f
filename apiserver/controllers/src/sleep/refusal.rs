//! Decides whether a workload may sleep. It may not if some of its clients could not wake it.

use minipod_apiserver_ingress::class::{Classes, class_of, services_of_ingress};
use minipod_proto::{Kind, sleep::Depth, v1::Object};
use minipod_routing::{
    CONTROLLER,
    gateway_api::{ApiKind, GROUP},
};
use serde::Deserialize;

use super::services::{mentions, services_of, template_pod};
use crate::{
    View,
    kinds::service::{Service, TrafficPolicy},
    lenient,
    owner::Owner,
};

/// The fields of a route of the Gateway API that name its controllers and its Services.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Route {
    spec: RouteSpec,
    status: RouteStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RouteSpec {
    rules: Vec<Rule>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    backend_refs: Vec<BackendRef>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct BackendRef {
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RouteStatus {
    parents: Vec<Parent>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Parent {
    controller_name: String,
}

/// The message for a workload that stays awake.
pub(super) fn refusal(workload: &Owner, depth: Depth, view: &dyn View) -> Option<String> {
    let pod = template_pod(workload)?;
    if pod.spec().host_network {
        return Some(
            "it cannot sleep, because pods with hostNetwork have no address whose use the node can see".into(),
        );
    }
    if depth == Depth::Freeze {
        return None;
    }
    let services = services_of(workload, view);
    let mut ports = pod.spec().all_containers().flat_map(|container| &container.ports);
    let of_pod = ports.find_map(|port| match port.protocol.as_str() {
        "" | "TCP" => (port.host_port != 0).then(|| format!("its pods have the hostPort {}", port.host_port)),
        other => Some(format!("its pods have the {other} port {}", port.container_port)),
    });
    let cause = of_pod
        .or_else(|| services.is_empty().then(|| "no Service selects its pods".to_owned()))
        .or_else(|| services.iter().find_map(of_service))
        .or_else(|| {
            services.iter().find_map(|service| of_ingresses(service, view).or_else(|| of_routes(service, view)))
        })?;
    Some(format!("it cannot sleep with the depth Stop, because {cause}. Change that, or use the depth Freeze"))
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
    ingresses.retain(|it| {
        mentions(it, service.name()) && services_of_ingress(content(it)).iter().any(|it| it == service.name())
    });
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
                let Route { spec, status } = lenient::read(&stored.json);
                status.parents.iter().any(|parent| parent.controller_name != CONTROLLER)
                    && spec.rules.iter().flat_map(|rule| &rule.backend_refs).any(|it| it.name == service.name())
            })?;
        Some(format!("the {} {} belongs to another ingress controller", kind.name(), foreign.name()))
    })
}

fn content(object: &Object) -> &str {
    object.as_document().map_or("", |document| &document.content)
}
