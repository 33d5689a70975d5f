//! Converts between the endpoints of EndpointSlices and an Endpoints object, the older API for the same data.

use std::net::Ipv4Addr;

use minipod_kube_schema::{elements, text};
use minipod_proto::{Kind, v1::ObjectMeta};
use serde_json::{Value as Json, json};

use super::{Groups, slices};
use crate::{
    Plan, Write,
    owner::{Owner, document, is_same},
};

/// The label of an Endpoints object that this controller writes.
const MANAGED_BY: (&str, &str) = ("endpoints.kubernetes.io/managed-by", "endpoint-controller");
/// Maximum number of ready addresses, and of addresses that are not ready, for one list of ports, as in Kubernetes. The
/// EndpointSlices still have all addresses.
const MAX_ADDRESSES: usize = 1_000;

pub(super) fn is_ours(endpoints: &Owner) -> bool {
    !endpoints.is_deleted() && endpoints.meta().labels.get(MANAGED_BY.0).is_some_and(|value| value == MANAGED_BY.1)
}

pub(super) fn write(service: &Owner, stored: Option<&Owner>, groups: &Groups, plan: &mut Plan) {
    let subset = |(ports, endpoints): (&String, &Vec<Json>)| {
        let addresses = |is_ready: bool| -> Vec<Json> {
            let is_listed = |state: &Json| state["ready"] == is_ready && (is_ready || state["terminating"] == false);
            let address = |one: &Json| json!({"ip": one["addresses"][0], "hostname": one["hostname"], "nodeName": one["nodeName"], "targetRef": one["targetRef"]});
            endpoints.iter().filter(|one| is_listed(&one["conditions"])).take(MAX_ADDRESSES).map(address).collect()
        };
        let (ready, others, ports) = (addresses(true), addresses(false), serde_json::from_str::<Json>(ports).ok()?);
        let has_ports = !elements(&ports).is_empty() || service.spec()["ports"].is_null();
        (has_ports && ready.len() + others.len() > 0)
            .then(|| json!({"addresses": ready, "notReadyAddresses": others, "ports": ports}))
    };
    let content = json!({"subsets": groups.iter().filter_map(subset).collect::<Json>()});
    let mut labels = slices::labels(service);
    labels.insert(MANAGED_BY.0.to_owned(), MANAGED_BY.1.to_owned());
    plan.writes.push(match stored {
        Some(stored) if stored.meta().labels == labels && is_same(&stored.json, &content) => return,
        Some(stored) => {
            Write::Update(document(Kind::Endpoints, ObjectMeta { labels, ..stored.meta().clone() }, content))
        }
        None => {
            let (namespace, name) = (service.meta().namespace.clone(), service.name().to_owned());
            Write::Create(document(
                Kind::Endpoints,
                ObjectMeta { namespace, name, labels, ..ObjectMeta::default() },
                content,
            ))
        }
    });
}

/// Reads the endpoints of an Endpoints object that the user has written. `None` if the object has the label
/// `skip-mirror`, which asks for no EndpointSlices.
pub(super) fn read(stored: &Owner) -> Option<Groups> {
    if stored.meta().labels.get("endpointslice.kubernetes.io/skip-mirror").is_some_and(|skips| skips == "true") {
        return None;
    }
    let mut groups = Groups::new();
    for subset in elements(&stored.json["subsets"]) {
        let group = groups.entry(subset["ports"].to_string()).or_default();
        for (list, is_ready) in [("addresses", true), ("notReadyAddresses", false)] {
            let usable = elements(&subset[list]).iter().filter(|one| text(&one["ip"]).parse::<Ipv4Addr>().is_ok());
            group.extend(usable.map(|one| {
                json!({
                    "addresses": [one["ip"]], "conditions": {"ready": is_ready},
                    "hostname": one["hostname"], "nodeName": one["nodeName"], "targetRef": one["targetRef"],
                })
            }));
        }
    }
    Some(groups)
}
