//! The steps that keep an upgrade from opening ports or moving traffic. Rules that keep clients out take effect.

use std::collections::HashMap;

use minipod_api_types::{
    Ingress, ParsedContent, Service, ServiceType, TrafficDistribution, service_cidr,
    service_traffic::{self, HEADLESS, SOURCE_RANGES},
};
use minipod_apiserver_gateway_rules::{migrate::MigratedIngress, previous_release::needs_marker};
use minipod_kube_schema::{INGRESS_CLASS_ANNOTATION, elements, text};
use minipod_proto::{
    Kind,
    network_names::ALSO_AT_LOOPBACK,
    v1::{Document, Object},
};
use minipod_routing::{CLASS, CONTROLLER, NAMESPACE, SETTINGS, gateway_api, pool};

use super::{Change, Draft, ENFORCED, Facts, json};

const TRAFFIC_MARKER: &str = "minipod.dev/enforced-traffic";
const SHARING_ANNOTATIONS: [&str; 3] =
    ["minipod.dev/shared-address", "metallb.io/allow-shared-ip", "metallb.universe.tf/allow-shared-ip"];
const SLICE_MANAGER: &str = "endpointslice.kubernetes.io/managed-by";
const OWN_SLICE_MANAGERS: [&str; 2] = ["endpointslice-controller.k8s.io", "endpointslicemirroring-controller.k8s.io"];
const DEFAULT_AFFINITY_S: u32 = 10_800;

pub(super) fn service(draft: &mut Draft, facts: &Facts) {
    let annotations = &draft.original.meta().annotations;
    let sharing_key = SHARING_ANNOTATIONS.iter().find_map(|key| annotations.get(*key));
    if sharing_key.is_some_and(|key| !key.is_empty()) && !draft.has_annotation(ENFORCED) {
        draft.set_aside_annotations(&SHARING_ANNOTATIONS, "its ports may open at the address of another Service");
    }

    if facts.predates_format_3 {
        draft.set_aside_annotations(&[ALSO_AT_LOOPBACK], "its ports open at the nodes' loopback addresses");
    }

    if !draft.has_annotation(TRAFFIC_MARKER) {
        traffic_rules(draft);
    }
    node_addresses_in_status(draft, facts);
}

fn traffic_rules(draft: &mut Draft) {
    let content = ParsedContent::<Service>::of(draft.original);
    let spec = &content.value.spec;

    // Nobody has validated or reserved this port.
    if spec.health_check_node_port != 0 {
        draft.set_aside_field("/spec/healthCheckNodePort", "the nodes open this port");
    }
    invalid_source_ranges(draft, spec.r#type == ServiceType::LoadBalancer);
    if spec.r#type == ServiceType::ExternalName || spec.is_headless() {
        return;
    }

    if spec.traffic_distribution != TrafficDistribution::Unset {
        draft.set_aside_field("/spec/trafficDistribution", "clients prefer nearby pods");
    }
    if service_traffic::own_affinity_s(spec).is_some() {
        const TIMEOUT: &str = "/spec/sessionAffinityConfig/clientIP/timeoutSeconds";
        draft.set_aside_field(TIMEOUT, "clients stay with their pod for that time");
        draft.edit_content(|content| json::set(content, TIMEOUT, DEFAULT_AFFINITY_S.into()));
    }
    for label in ["service.kubernetes.io/service-proxy-name", HEADLESS] {
        draft.set_aside_label(label, "the nodes no longer forward the Service's traffic");
    }

    if service_traffic::source_ranges(draft.object.meta(), &content).is_some() {
        draft.annotate(TRAFFIC_MARKER, "true");
        draft.explain("its source ranges had no effect, and now keep all other clients out");
    }
}

/// The API server rejects an invalid range, and any range on a Service that is no LoadBalancer.
fn invalid_source_ranges(draft: &mut Draft, is_balancer: bool) {
    let stored = service_traffic::annotated_ranges(draft.original.meta());
    let valid: Vec<&str> =
        stored.iter().copied().filter(|range| is_balancer && service_traffic::is_range(range)).collect();
    if valid.len() == stored.len() {
        return;
    }

    draft.remember(&json::pointer(json::ANNOTATIONS, SOURCE_RANGES));
    if valid.is_empty() {
        draft.edit_meta(|meta| drop(meta.annotations.remove(SOURCE_RANGES)));
    } else {
        draft.annotate(SOURCE_RANGES, &valid.join(","));
    }
    draft.explain(format!("the invalid ranges in {SOURCE_RANGES} are set aside: correct them before you apply it"));
}

/// Format 2 did not record which lists the built-in LoadBalancer had written. It fills an empty one again.
fn node_addresses_in_status(draft: &mut Draft, facts: &Facts) {
    const LIST: &str = "/status/loadBalancer/ingress";

    let content = draft.content();
    let is_built_in = content["spec"]["type"] == "LoadBalancer" && content["spec"]["loadBalancerClass"].is_null();
    let has_node = elements(json::get(&content, LIST))
        .iter()
        .any(|entry| entry["ipMode"] == "VIP" && facts.node_addresses.contains(text(&entry["ip"])));

    if is_built_in && has_node && !draft.has_annotation("minipod.dev/listed-nodes") {
        draft.edit_content(|content| json::remove(content, LIST));
    }
}

/// The controllers copy the label from the Service, and remove it with the Service's.
pub(super) fn endpoint_slice(draft: &mut Draft) {
    let manager = draft.original.meta().labels.get(SLICE_MANAGER).map_or("", String::as_str);
    if !draft.has_annotation(TRAFFIC_MARKER) && !OWN_SLICE_MANAGERS.contains(&manager) {
        draft.set_aside_label(HEADLESS, "the nodes no longer forward traffic to these endpoints");
    }
}

pub(super) fn service_range(draft: &mut Draft) {
    if service_cidr::is_additional(draft.original.meta()) && !draft.has_annotation(ENFORCED) {
        draft.set_aside_object("Services get its addresses. Check first that no machine has one of them");
    }
}

/// The changes of the Ingresses among `objects`, by key. Apply them in this order.
pub(crate) fn migrate_ingresses(objects: &[Object]) -> Vec<(String, Change)> {
    let ingresses = objects.iter().filter(|object| object.kind_of() == Some(Kind::Ingress));
    let originals: HashMap<String, &Object> = ingresses.map(|ingress| (ingress.key(), ingress)).collect();

    minipod_apiserver_gateway_rules::migrate::migrate_ingresses(&Vec::from_iter(objects))
        .into_iter()
        .filter_map(|migrated| {
            let key = migrated.ingress.key();
            let change = change_of_ingress(originals.get(&key)?, migrated)?;
            Some((key, change))
        })
        .collect()
}

/// The gateway's class, as the default one.
pub(crate) fn default_ingress_class() -> Object {
    let mut class = Document::empty(Kind::IngressClass);
    CLASS.clone_into(&mut class.meta_mut().name);
    class.meta_mut().annotations.insert(minipod_routing::class::IS_DEFAULT.to_owned(), "true".to_owned());
    class.set_content(serde_json::json!({"spec": {"controller": CONTROLLER}}));
    class.into()
}

fn change_of_ingress(original: &Object, migrated: MigratedIngress) -> Option<Change> {
    let mut draft = Draft::new(original);
    let keys: Vec<&str> = migrated.set_aside.iter().map(String::as_str).collect();
    draft.set_aside_annotations(&keys, "the gateway acts on it");

    if let Some(block) = &migrated.block {
        // `apply` does not remove an annotation that it has not added, but an empty one blocks nothing.
        draft.fields.insert(json::pointer(json::ANNOTATIONS, block.annotation), "".into());
        draft.explain(format!(
            "the gateway answers 503, because {}. Check the Ingress, and then apply it or remove the annotation {}",
            block.reason, block.annotation
        ));
    }

    *draft.object.to_mut() = migrated.ingress;
    draft.into_change()
}

/// An Ingress that no gateway has served loses the gateway's class. Such a cluster gets no default class either.
pub(super) fn ingress(draft: &mut Draft, facts: &Facts) {
    const SERVED: &str = "the gateway serves it on ports 80 and 443";

    if facts.predates_format_3 {
        if draft.content()["spec"]["ingressClassName"] == CLASS {
            draft.set_aside_field("/spec/ingressClassName", SERVED);
        }
        if draft.original.meta().annotations.get(INGRESS_CLASS_ANNOTATION).is_some_and(|class| class == CLASS) {
            draft.set_aside_annotations(&[INGRESS_CLASS_ANNOTATION], SERVED);
        }
    }

    mark_ingress(draft);
}

/// Sets aside what would open ports in a cluster that has had neither the gateway nor an address pool.
pub(super) fn gateway_configuration(draft: &mut Draft) {
    let json = draft.original.to_json();
    let meta = draft.original.meta();
    let group = text(&json["apiVersion"]).split_once('/').map_or("", |(group, _)| group);
    let spec = &json["spec"];

    let consequence = match (group, text(&json["kind"])) {
        ("networking.k8s.io", "IngressClass") if spec["controller"] == CONTROLLER => {
            "the gateway serves the Ingresses of this class"
        }
        (gateway_api::GROUP, "GatewayClass") if spec["controllerName"] == CONTROLLER => {
            "the gateway serves the Gateways of this class"
        }
        (gateway_api::GROUP, "Gateway") if spec["gatewayClassName"] == CLASS => "the gateway serves its routes",
        ("", "ConfigMap") if meta.namespace == NAMESPACE && meta.name == SETTINGS => "the gateway follows its settings",
        ("", "ConfigMap") if meta.namespace == NAMESPACE && meta.name == pool::CONFIG_MAP => {
            "LoadBalancers and the gateway get its addresses"
        }
        _ => return,
    };
    draft.set_aside_object(consequence);
}

/// Makes the previous release serve an Ingress as this one does.
fn mark_ingress(draft: &mut Draft) {
    if !draft.has_annotation(ENFORCED) && needs_marker(draft.original.meta(), &Ingress::of(draft.original).spec) {
        draft.annotate(ENFORCED, "true");
    }
}
