//! Chooses the cluster IP and the node ports of a Service. The commit reserves them, see
//! [`crate::registry::addresses`].

use std::{collections::BTreeSet, net::Ipv4Addr, ops::Range};

use minipod_apiserver_http::notes;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_decisions::exposure::Exposure;
use minipod_kube_schema::{elements, service_traffic, text};
use minipod_proto::{Kind, problem::Problem, v1::Object};
use serde_json::Value as Json;

use super::exposure;
use crate::registry::{
    Registry,
    addresses::{API_SERVICE, NODE_PORTS, addresses_of},
};

/// Number of candidate addresses that are checked with one read of the store.
const TRIED_AT_ONCE: usize = 16;
const HEALTH_PORT: &str = "healthCheckNodePort";

/// Checks the addresses that a Service asks for, and chooses the missing ones.
pub async fn assign(registry: &Registry, old: Option<&Object>, service: &mut Object) -> Result<(), ApiError> {
    let key = service.key();
    let old_addresses = match old {
        Some(old) => addresses_of(Some(old)),
        // If a Service of this name has the requested address, the error must be about the name. The commit reports it.
        None => addresses_of(registry.read(Kind::Service, &key).await?.as_ref().map(|entry| &*entry.object)),
    };
    let mut taken = addresses_of(Some(service));
    let mut json = service.to_json();
    let spec = &mut json["spec"];
    let services = registry.settings.known().await?.services;
    let format_ip = |number: u32| Ipv4Addr::from_bits(number).to_string();
    let range = services.others();
    let requested = spec["clusterIP"].as_str().map(str::to_owned);
    let address = match requested {
        _ if spec["type"] == "ExternalName" => None,
        Some(requested) if requested == "None" || old_addresses.contains(&requested) => Some(requested),
        _ if key == API_SERVICE => Some(services.api_address().to_string()),
        Some(requested) => {
            let number = requested.parse::<Ipv4Addr>().ok().map(Ipv4Addr::to_bits);
            Some(format_ip(check_free(registry, "spec.clusterIP", &requested, number, range, format_ip).await?))
        }
        None => Some(format_ip(choose_free(registry, "--service-cidr", range, format_ip, |_| false).await?)),
    };
    spec["clusterIPs"] = address.iter().cloned().collect();
    spec["clusterIP"] = address.into();
    let is_external = matches!(text(&spec["type"]), "NodePort" | "LoadBalancer");
    let needs_ports = is_external && spec["allocateLoadBalancerNodePorts"] != false;
    for (index, port) in spec["ports"].as_array_mut().into_iter().flatten().enumerate() {
        let field = format!("spec.ports[{index}].nodePort");
        let requested = port["nodePort"].to_string();
        if port["nodePort"].is_null() && needs_ports {
            let number = choose_node_port(registry, service, &taken).await?;
            taken.insert(number.to_string());
            port["nodePort"] = number.into();
        } else if !port["nodePort"].is_null() && !is_external {
            return Err(ApiError::invalid(vec![Problem::forbidden(field, "want none, or the type NodePort")]));
        } else if !port["nodePort"].is_null() && !old_addresses.contains(&requested) {
            check_node_port(registry, &field, &requested).await?;
        }
    }
    if service_traffic::has_traffic_mark(service.meta()) && service_traffic::needs_health_port(spec) {
        let is_exposed = |port: &Json| {
            port.as_u64().is_some_and(|port| exposure::is_exposed(registry, &Exposure::of(service), port))
        };
        let is_kept = match check_health_port(registry, spec, &old_addresses).await {
            // An earlier release has stored the port unchecked. That must not block a change of the metadata.
            Err(ApiError::Invalid(why)) if has_unreserved_health_port(old, spec) => {
                notes::add(|notes| notes.warnings.push(format!("{why}; the Service gets another port")));
                false
            }
            Ok(true) if has_unreserved_health_port(old, spec) && is_exposed(&spec[HEALTH_PORT]) => {
                let why = format!("spec.{HEALTH_PORT}: a Service has {} as its own port", spec[HEALTH_PORT]);
                notes::add(|notes| notes.warnings.push(format!("{why}; the Service gets another port")));
                false
            }
            checked => checked?,
        };
        if !is_kept {
            spec[HEALTH_PORT] = choose_node_port(registry, service, &taken).await?.into();
        }
    }
    if let Some(document) = service.as_document_mut() {
        document.set_content(json);
        minipod_kube_schema::defaults::apply(document);
    }
    exposure::record_added_ports(registry, old, service);
    Ok(())
}

/// Checks the `healthCheckNodePort` of a spec that has its node ports. Returns whether the spec names one.
async fn check_health_port(
    registry: &Registry,
    spec: &Json,
    old_addresses: &BTreeSet<String>,
) -> Result<bool, ApiError> {
    let field = "spec.healthCheckNodePort";
    let requested = &spec[HEALTH_PORT];
    if requested.is_null() {
        return Ok(false);
    }
    if elements(&spec["ports"]).iter().any(|port| port["nodePort"] == *requested) {
        let why = "provided port is already allocated: it is a nodePort of this Service: want another one, or none";
        return Err(ApiError::invalid(vec![Problem::invalid(field, requested, why)]));
    }
    let requested = requested.to_string();
    if !old_addresses.contains(&requested) {
        check_node_port(registry, field, &requested).await?;
    }
    Ok(true)
}

/// Whether the `healthCheckNodePort` of `spec` comes from a stored Service that lacks the mark.
fn has_unreserved_health_port(old: Option<&Object>, spec: &Json) -> bool {
    let unmarked = old.filter(|old| !service_traffic::has_traffic_mark(old.meta()));
    unmarked.is_some_and(|old| old.to_json()["spec"][HEALTH_PORT] == spec[HEALTH_PORT])
}

async fn check_node_port(registry: &Registry, field: &str, requested: &str) -> Result<u32, ApiError> {
    check_free(registry, field, requested, requested.parse().ok(), NODE_PORTS, |port| port.to_string()).await
}

/// `taken` has the addresses that the Service has already.
async fn choose_node_port(registry: &Registry, service: &Object, taken: &BTreeSet<String>) -> Result<u32, ApiError> {
    let own = Exposure::of(service);
    let is_taken = |port: u32| taken.contains(&port.to_string()) || exposure::is_exposed(registry, &own, port.into());
    choose_free(registry, "the range of node ports", NODE_PORTS, |port| port.to_string(), is_taken).await
}

async fn check_free(
    registry: &Registry,
    field: &str,
    requested: &str,
    number: Option<u32>,
    range: Range<u32>,
    format_address: fn(u32) -> String,
) -> Result<u32, ApiError> {
    // Programs look for Kubernetes' words, which differ for an IP and a port.
    let (what, value) = match requested.parse::<u32>() {
        Ok(port) => ("port", Json::from(port)),
        Err(_) => ("IP", Json::from(requested)),
    };
    let wrong =
        |why: String| ApiError::invalid(vec![Problem::invalid(field, &value, format!("provided {what} {why}"))]);
    let Some(number) = number.filter(|number| range.contains(number)) else {
        let first = format_address(range.start);
        return Err(wrong(format!("is not in the valid range: want {first} to {}", format_address(range.end - 1))));
    };
    match registry.storage.get(keys::service_address(&format_address(number))).await?.0 {
        Some(holder) => {
            let holder = String::from_utf8_lossy(&holder.value);
            Err(wrong(format!("is already allocated: service {holder} has it: want another one, or none")))
        }
        None => Ok(number),
    }
}

/// Chooses a free address, starting at a random place in the range. The lowest addresses are tried last, so that
/// they stay free for Services that ask for a specific address.
async fn choose_free(
    registry: &Registry,
    range_name: &str,
    range: Range<u32>,
    format_address: fn(u32) -> String,
    is_taken: impl Fn(u32) -> bool,
) -> Result<u32, ApiError> {
    let end_of_reserved = range.start + ((range.end - range.start) / 32).min(256);
    let start = end_of_reserved + uuid::Uuid::new_v4().as_fields().0 % (range.end - end_of_reserved);
    let mut search_order = (start..range.end)
        .chain(end_of_reserved..start)
        .chain(range.start..end_of_reserved)
        .filter(|number| !is_taken(*number))
        .peekable();
    while search_order.peek().is_some() {
        let candidates: Vec<u32> = search_order.by_ref().take(TRIED_AT_ONCE).collect();
        let holders = registry
            .storage
            .get_many(candidates.iter().map(|it| keys::service_address(&format_address(*it))).collect())
            .await?;
        if let Some((free, _)) = candidates.iter().zip(holders).find(|(_, holder)| holder.is_none()) {
            return Ok(*free);
        }
    }
    Err(ApiError::Precondition(format!("{range_name} has nothing free: delete a Service")))
}
