//! Lists the addresses behind a Service in EndpointSlices, from which the nodes get their routes. Also writes the
//! status of a Service (`status.rs`).
//!
//! The addresses come from the pods that the Service selects. They also go into an Endpoints object, for older
//! programs. A Service without a selector takes its addresses from an Endpoints object that the user writes.

mod legacy;
mod slices;
mod status;
pub(crate) mod triggers;

use std::collections::BTreeMap;

use minipod_kube_schema::{elements, rules::pod_selector, text};
use minipod_proto::{Kind, Resource, v1::Pod};
use serde_json::{Value as Json, json};
pub(crate) use slices::SERVICE_NAME;

use crate::{Context, Plan, owner::Owner, pods};

/// Endpoints in the JSON form of an EndpointSlice, grouped by their ports. The key is the list of ports as JSON text.
type Groups = BTreeMap<String, Vec<Json>>;

pub(crate) fn plan(key: &str, context: &Context) -> Plan {
    let mut plan = Plan::default();
    let stored = context.view.get(Kind::Endpoints, key).and_then(Owner::of);
    let Some(service) = context.view.get(Kind::Service, key).and_then(Owner::of) else {
        stored.iter().for_each(|stored| slices::delete(stored, context, &mut plan));
        stored.iter().filter(|stored| legacy::is_ours(stored)).for_each(|stored| plan.delete(&stored.object));
        return plan;
    };
    if service.is_deleted() {
        return plan;
    }
    status::write(&service, context, &mut plan);
    let spec = service.spec();
    let selector = pod_selector(Kind::Service, spec).ok();
    match selector.filter(|selector| !selector.is_everything() && spec["type"] != "ExternalName") {
        Some(selector) => {
            let mut groups = Groups::new();
            let selected = context.view.select(Kind::Pod, &service.meta().namespace, &selector);
            for (_, pod) in
                pods::pods(&selected).filter(|(_, pod)| !pod.is_terminal() && !pod.status().pod_ip.is_empty())
            {
                groups.entry(ports(spec, pod).to_string()).or_default().push(endpoint(&service, pod));
            }
            legacy::write(&service, stored.as_ref(), &groups, &mut plan);
            slices::write(&service, &service, groups, context, &mut plan);
            stored.iter().for_each(|stored| slices::delete(stored, context, &mut plan));
        }
        None => {
            slices::delete(&service, context, &mut plan);
            let Some(stored) = stored.filter(|stored| !stored.is_deleted()) else { return plan };
            match legacy::read(&stored).filter(|_| spec["type"] != "ExternalName") {
                Some(groups) => slices::write(&service, &stored, groups, context, &mut plan),
                None => slices::delete(&stored, context, &mut plan),
            }
        }
    }
    plan
}

/// The ports of a Service with the numbers that they have in this pod. A named port that the pod lacks is left out.
fn ports(spec: &Json, pod: &Pod) -> Json {
    let resolved = |port: &Json| {
        let mut declared = pod.spec().all_containers().flat_map(|container| &container.ports);
        let named = declared.find(|one| port["targetPort"] == one.name && port["protocol"] == one.protocol);
        let number = port["targetPort"].as_i64().or(named.map(|one| one.container_port.into()))?;
        Some(
            json!({"name": text(&port["name"]), "port": number, "protocol": port["protocol"], "appProtocol": port["appProtocol"]}),
        )
    };
    elements(&spec["ports"]).iter().filter_map(resolved).collect()
}

fn endpoint(service: &Owner, pod: &Pod) -> Json {
    let (serving, terminating) = (pods::is_ready(pod), pod.is_terminating());
    let ready = service.spec()["publishNotReadyAddresses"] == true || (serving && !terminating);
    json!({
        "addresses": [pod.status().pod_ip],
        "conditions": {"ready": ready, "serving": serving, "terminating": terminating},
        "hostname": Some(&pod.spec().hostname).filter(|name| !name.is_empty() && pod.spec().subdomain == service.name()),
        "nodeName": pod.node_name(),
        "targetRef": {"kind": "Pod", "namespace": pod.namespace(), "name": pod.name(), "uid": pod.uid()},
    })
}
