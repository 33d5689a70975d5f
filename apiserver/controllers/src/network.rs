//! Puts a Service into the form that nodes need: addresses and ports instead of selectors and names.

use minipod_kube_schema::{elements, text};
use minipod_proto::{
    Kind,
    v1::{ServiceRoute, service_route},
};
use serde_json::Value as Json;

use crate::{
    SharedObject, View,
    endpoints::SERVICE_NAME,
    exposure::{self, Exposure, Place},
    owner::{Owner, int},
};

fn number(value: &Json) -> u32 {
    u32::try_from(int(value)).unwrap_or(0)
}

/// The key of the Service that an EndpointSlice belongs to.
#[must_use]
pub fn service_of(slice: &minipod_proto::v1::Object) -> Option<String> {
    Some(format!("{}/{}", slice.meta().namespace, slice.meta().labels.get(SERVICE_NAME)?))
}

/// The Service with this key and the endpoints of its `slices`; `None` if it does not exist.
#[must_use]
pub fn route(key: &str, slices: &[SharedObject], view: &dyn View) -> Option<ServiceRoute> {
    let service = view.get(Kind::Service, key).and_then(Owner::of)?;
    let mut endpoints = Vec::new();
    let (spec, ports) = (service.spec(), elements(&service.spec()["ports"]));
    for slice in slices.iter().cloned().filter_map(Owner::of).filter(|slice| slice.json["addressType"] == "IPv4") {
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
    let mut route = ServiceRoute {
        key: key.to_owned(),
        cluster_ip: text(&spec["clusterIP"]).to_owned(),
        external_name: text(&spec["externalName"]).to_owned(),
        is_sticky: spec["sessionAffinity"] == "ClientIP",
        is_internal_local: spec["internalTrafficPolicy"] == "Local",
        is_external_local: spec["externalTrafficPolicy"] == "Local",
        ports: ports.iter().map(port).collect(),
        endpoints,
        ..ServiceRoute::default()
    };
    expose(&service, exposure::is_balancer_on(view), &mut route);
    Some(route)
}

/// Adds the addresses at which nodes answer beside the cluster IP, and since when the Service asks for them.
fn expose(service: &Owner, is_balancer_on: bool, route: &mut ServiceRoute) {
    let exposure = Exposure::with_spec(&service.object, service.spec());
    for ip in exposure.external_ips() {
        route.external_ips.push(ip.to_string());
        route.external_ips_since_ms.push(exposure.since_ms(&ip));
    }
    let balancer_since_ms = exposure.since_ms(&Place::Nodes);
    if !is_balancer_on {
        for ip in assigned_addresses(service) {
            route.external_ips.push(ip.to_owned());
            route.external_ips_since_ms.push(balancer_since_ms);
        }
    } else if exposure.places.contains(&Place::Nodes) {
        route.is_load_balancer = true;
        route.load_balancer_since_ms = balancer_since_ms;
    }
    if route.is_load_balancer || !route.external_ips.is_empty() {
        route.ports_since_ms = exposure.ports.iter().map(|port| exposure.since_ms(port)).collect();
    }
}

/// The addresses that another controller has given to a LoadBalancer, and whose packets it leaves to the nodes. None
/// for a Service that limits its clients, because nodes would let everybody in.
fn assigned_addresses(service: &Owner) -> impl Iterator<Item = &str> {
    let sources = elements(&service.spec()["loadBalancerSourceRanges"]);
    let is_open = sources.is_empty() || sources.iter().any(|range| range == "0.0.0.0/0");
    let is_wanted = is_open && service.spec()["type"] == "LoadBalancer";
    let ingress = elements(&service.status()["loadBalancer"]["ingress"]).iter();
    ingress.filter(move |it| is_wanted && it["ipMode"] != "Proxy").filter_map(|it| it["ip"].as_str())
}
