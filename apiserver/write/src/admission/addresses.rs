//! Chooses the cluster IP and the node ports of a Service. The commit reserves them, see [`crate::registry::addresses`].

use std::{collections::BTreeSet, net::Ipv4Addr, ops::Range};

use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_kube_schema::{elements, text};
use minipod_proto::{Kind, v1::Object};

use super::exposure;
use crate::registry::{
    Registry,
    addresses::{API_SERVICE, NODE_PORTS, addresses_of},
};

/// Number of candidate addresses that are checked with one read of the store.
const TRIED_AT_ONCE: usize = 16;

/// Checks the addresses that a Service asks for, and chooses the missing ones.
pub async fn assign(registry: &Registry, old: Option<&Object>, service: &mut Object) -> Result<(), ApiError> {
    let key = service.key();
    let had = match old {
        Some(old) => addresses_of(Some(old)),
        // If a Service of this name has the requested address, the error must be about the name. The commit reports it.
        None => addresses_of(registry.read(Kind::Service, &key).await?.as_ref().map(|entry| &*entry.object)),
    };
    let mut taken = addresses_of(Some(service));
    let mut json = service.to_json();
    let spec = &mut json["spec"];
    let services = registry.settings.known().await?.services;
    let ip = |number: u32| Ipv4Addr::from_bits(number).to_string();
    let range = services.others();
    let given = spec["clusterIP"].as_str().or(spec["clusterIPs"][0].as_str()).map(str::to_owned);
    let address = match given {
        _ if spec["type"] == "ExternalName" => None,
        Some(given) if given == "None" || had.contains(&given) => Some(given),
        _ if key == API_SERVICE => Some(services.api_address().to_string()),
        Some(given) => {
            let number = given.parse::<Ipv4Addr>().ok().map(Ipv4Addr::to_bits);
            Some(ip(check_free(registry, "spec.clusterIP", &given, number, range, ip).await?))
        }
        None => Some(ip(choose(registry, "--service-cidr", range, ip, &taken).await?)),
    };
    spec["clusterIPs"] = address.iter().cloned().collect();
    spec["clusterIP"] = address.into();
    let is_external = matches!(text(&spec["type"]), "NodePort" | "LoadBalancer");
    let needs_ports = is_external && spec["allocateLoadBalancerNodePorts"] != false;
    if needs_ports && elements(&spec["ports"]).iter().any(|port| port["nodePort"].is_null()) {
        taken.extend(exposure::exposed_numbers(registry, service));
    }
    for (index, port) in spec["ports"].as_array_mut().into_iter().flatten().enumerate() {
        let field = format!("spec.ports[{index}].nodePort");
        let given = port["nodePort"].to_string();
        if port["nodePort"].is_null() && needs_ports {
            let number = choose(registry, "the range of node ports", NODE_PORTS, |it| it.to_string(), &taken).await?;
            taken.insert(number.to_string());
            port["nodePort"] = number.into();
        } else if !port["nodePort"].is_null() && !is_external {
            return Err(ApiError::Invalid(format!("{field}: found {given}: want none, or the type NodePort")));
        } else if !port["nodePort"].is_null() && !had.contains(&given) {
            check_free(registry, &field, &given, given.parse().ok(), NODE_PORTS, |it| it.to_string()).await?;
        }
    }
    if let Some(document) = service.as_document_mut() {
        document.set_content(json);
        minipod_kube_schema::defaults::apply(document);
    }
    exposure::note_additions(registry, old, service);
    Ok(())
}

async fn check_free(
    registry: &Registry,
    field: &str,
    given: &str,
    number: Option<u32>,
    range: Range<u32>,
    name: fn(u32) -> String,
) -> Result<u32, ApiError> {
    let wrong = |wanted: String| ApiError::Invalid(format!("{field}: found {given:.64}: {wanted}"));
    let number = number.filter(|number| range.contains(number));
    let number = number.ok_or_else(|| wrong(format!("want {} to {}", name(range.start), name(range.end - 1))))?;
    match registry.storage.get(keys::service_address(&name(number))).await?.0 {
        Some(holder) => {
            Err(wrong(format!("service {} has it: want another one, or none", String::from_utf8_lossy(&holder.value))))
        }
        None => Ok(number),
    }
}

/// Chooses a free address, starting at a random place in the range. The lowest addresses are tried last, so that
/// they stay free for Services that ask for a specific address.
async fn choose(
    registry: &Registry,
    what: &str,
    range: Range<u32>,
    name: fn(u32) -> String,
    taken: &BTreeSet<String>,
) -> Result<u32, ApiError> {
    let low = range.start + ((range.end - range.start) / 32).min(256);
    let start = low + uuid::Uuid::new_v4().as_fields().0 % (range.end - low);
    let mut all = (start..range.end)
        .chain(low..start)
        .chain(range.start..low)
        .filter(|it| !taken.contains(&name(*it)))
        .peekable();
    while all.peek().is_some() {
        let some: Vec<u32> = all.by_ref().take(TRIED_AT_ONCE).collect();
        let holders =
            registry.storage.get_many(some.iter().map(|it| keys::service_address(&name(*it))).collect()).await?;
        if let Some((free, _)) = some.iter().zip(holders).find(|(_, holder)| holder.is_none()) {
            return Ok(*free);
        }
    }
    Err(ApiError::Precondition(format!("{what} has nothing free: delete a Service")))
}
