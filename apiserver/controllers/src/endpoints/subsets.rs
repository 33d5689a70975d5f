//! Converts between the endpoints of EndpointSlices and an Endpoints object, the older API for the same data.

use std::net::Ipv4Addr;

use minipod_api_types::{
    Endpoint, EndpointAddress, EndpointConditions, EndpointPort, EndpointSubset, EndpointSubsetPort, Endpoints,
};
use minipod_proto::{Kind, v1::ObjectMeta};
use serde_json::json;

use super::{Group, Groups, StoredService, group_for, slices};
use crate::{
    ControllerPlan, PlannedWrite,
    owner::{StoredDocument, document, is_same_but_for_zeros},
};

/// The label, and its value, that mark an Endpoints object as written by this controller.
const MANAGED_BY_LABEL: &str = "endpoints.kubernetes.io/managed-by";
const CONTROLLER_NAME: &str = "endpoint-controller";
/// Maximum number of ready addresses, and of addresses that are not ready, for one list of ports, as in Kubernetes. The
/// EndpointSlices still have all addresses.
const MAX_ADDRESSES: usize = 1_000;

pub(super) fn is_ours(endpoints: &StoredDocument) -> bool {
    !endpoints.is_terminating()
        && endpoints.meta().labels.get(MANAGED_BY_LABEL).is_some_and(|value| value == CONTROLLER_NAME)
}

pub(super) fn write(
    service: &StoredService,
    stored: Option<&StoredDocument>,
    groups: &Groups,
    plan: &mut ControllerPlan,
) {
    let usable = groups.values().filter(|group| !group.ports.is_empty() || service.spec().ports.is_empty());
    let content = json!(Endpoints { subsets: usable.filter_map(subset).collect(), ..Endpoints::default() });
    let mut labels = slices::labels(service);
    labels.insert(MANAGED_BY_LABEL.to_owned(), CONTROLLER_NAME.to_owned());
    if stored.is_some_and(|stored| stored.meta().labels == labels && is_same_but_for_zeros(stored.json(), &content)) {
        return;
    }

    let namespace = service.meta().namespace.clone();
    let name = service.name().to_owned();
    let meta = stored.map_or(ObjectMeta { namespace, name, ..ObjectMeta::default() }, |stored| stored.meta().clone());
    let endpoints = document(Kind::Endpoints, ObjectMeta { labels, ..meta }, content);
    plan.writes.push(if stored.is_some() { PlannedWrite::Update(endpoints) } else { PlannedWrite::Create(endpoints) });
}

/// `None` if the group has no address to list.
fn subset(group: &Group) -> Option<EndpointSubset> {
    let ready = group.endpoints.iter().filter(|endpoint| endpoint.is_ready());
    let not_ready = group.endpoints.iter().filter(|endpoint| !endpoint.is_ready() && !endpoint.is_terminating());
    let subset = EndpointSubset {
        addresses: ready.take(MAX_ADDRESSES).map(address).collect(),
        not_ready_addresses: not_ready.take(MAX_ADDRESSES).map(address).collect(),
        ports: group.ports.iter().map(subset_port).collect(),
        ..EndpointSubset::default()
    };
    (!subset.addresses.is_empty() || !subset.not_ready_addresses.is_empty()).then_some(subset)
}

fn address(endpoint: &Endpoint) -> EndpointAddress {
    EndpointAddress {
        ip: endpoint.address().to_owned(),
        hostname: endpoint.hostname().to_owned(),
        node_name: endpoint.node_name.clone(),
        target_ref: endpoint.target_ref.clone(),
        ..EndpointAddress::default()
    }
}

fn subset_port(port: &EndpointPort) -> EndpointSubsetPort {
    let EndpointPort { name, protocol, port, app_protocol, other_fields } = port.clone();
    EndpointSubsetPort { name, protocol, port: port.unwrap_or(0), app_protocol, other_fields }
}

fn slice_port(port: EndpointSubsetPort) -> EndpointPort {
    let EndpointSubsetPort { name, protocol, port, app_protocol, other_fields } = port;
    EndpointPort { name, protocol, port: Some(port), app_protocol, other_fields }
}

/// Reads the endpoints of an Endpoints object that the user has written. `None` if the object has the label
/// `skip-mirror`, which disables mirroring to EndpointSlices.
pub(super) fn read(stored: &StoredDocument) -> Option<Groups> {
    if stored.meta().labels.get("endpointslice.kubernetes.io/skip-mirror").is_some_and(|skips| skips == "true") {
        return None;
    }

    let mut groups = Groups::new();
    for subset in stored.object.content::<Endpoints>()?.subsets.clone() {
        let group = group_for(&mut groups, subset.ports.into_iter().map(slice_port).collect());
        for (list, is_ready) in [(subset.addresses, true), (subset.not_ready_addresses, false)] {
            let usable = list.into_iter().filter(|address| address.ip.parse::<Ipv4Addr>().is_ok());
            group.endpoints.extend(usable.map(|address| Endpoint {
                addresses: vec![address.ip],
                conditions: Some(EndpointConditions { ready: Some(is_ready), ..EndpointConditions::default() }),
                hostname: Some(address.hostname).filter(|name| !name.is_empty()),
                node_name: address.node_name,
                target_ref: address.target_ref,
                ..Endpoint::default()
            }));
        }
    }

    Some(groups)
}
