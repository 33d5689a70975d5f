//! Puts a Service into the form that nodes need: addresses and ports instead of selectors and names.

use minipod_kube_schema::{elements, text};
use minipod_proto::{
    Kind,
    selector::LabelSelector,
    v1::{ServiceRoute, service_route},
};
use serde_json::Value as Json;

use crate::{
    View,
    endpoints::SERVICE_NAME,
    owner::{Owner, int},
};

fn number(value: &Json) -> u32 {
    u32::try_from(int(value)).unwrap_or(0)
}

fn texts(list: &Json) -> Vec<String> {
    elements(list).iter().map(|one| text(one).to_owned()).collect()
}

/// The key of the Service that an EndpointSlice belongs to.
#[must_use]
pub fn service_of(slice: &minipod_proto::v1::Object) -> Option<String> {
    Some(format!("{}/{}", slice.meta().namespace, slice.meta().labels.get(SERVICE_NAME)?))
}

/// The Service with this key and its endpoints; `None` if it does not exist.
#[must_use]
pub fn route(key: &str, view: &dyn View) -> Option<ServiceRoute> {
    let service = view.get(Kind::Service, key).and_then(Owner::of)?;
    let selector = LabelSelector::default().and(SERVICE_NAME, service.name(), false).ok()?;
    let slices = view.select(Kind::EndpointSlice, &service.meta().namespace, &selector);
    let mut endpoints = Vec::new();
    let (spec, ports) = (service.spec(), elements(&service.spec()["ports"]));
    for slice in slices.into_iter().filter_map(Owner::of).filter(|slice| slice.json["addressType"] == "IPv4") {
        let target =
            |port: &Json| elements(&slice.json["ports"]).iter().find(|its| text(&its["name"]) == text(&port["name"]));
        let targets: Vec<u32> = ports.iter().map(|port| target(port).map_or(0, |its| number(&its["port"]))).collect();
        for one in elements(&slice.json["endpoints"]) {
            let (state, is_ready) = (&one["conditions"], one["conditions"]["ready"] != false);
            if is_ready || (state["serving"] == true && state["terminating"] == true) {
                let [ip, node, hostname] =
                    [&one["addresses"][0], &one["nodeName"], &one["hostname"]].map(|it| text(it).to_owned());
                endpoints.push(service_route::Endpoint {
                    ip,
                    node,
                    hostname,
                    ports: targets.clone(),
                    is_ending: !is_ready,
                });
            }
        }
    }
    endpoints.sort_by(|a, b| a.ip.cmp(&b.ip));
    let port = |port: &Json| service_route::Port {
        name: text(&port["name"]).to_owned(),
        protocol: text(&port["protocol"]).to_owned(),
        port: number(&port["port"]),
        node_port: number(&port["nodePort"]),
    };
    Some(ServiceRoute {
        key: key.to_owned(),
        cluster_ip: text(&spec["clusterIP"]).to_owned(),
        external_name: text(&spec["externalName"]).to_owned(),
        external_ips: texts(&spec["externalIPs"]),
        is_load_balancer: spec["type"] == "LoadBalancer" && spec["loadBalancerClass"].is_null(),
        is_sticky: spec["sessionAffinity"] == "ClientIP",
        is_internal_local: spec["internalTrafficPolicy"] == "Local",
        is_external_local: spec["externalTrafficPolicy"] == "Local",
        ports: ports.iter().map(port).collect(),
        endpoints,
    })
}
