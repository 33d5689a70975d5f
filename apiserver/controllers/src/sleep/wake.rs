//! Decides whether a connection that a node holds wakes a stopped workload. The workload has no pods, so its template
//! stands for them in the NetworkPolicies. The nodes judge the connection again when it goes to a real pod.

use std::{collections::BTreeMap, net::Ipv4Addr};

use minipod_proto::{
    Kind, Resource,
    policies::NamedPort,
    sleep::{Sleeping, WOKEN_BY},
    v1::{Object, Time, WakeRequest},
};
use serde_json::json;

use super::{Stopping, services::template_pod};
use crate::{
    View, endpoints,
    kinds::service::Service,
    owner::{Owner, document},
    policies::{Connection, End, NamespacePolicies},
};

/// The effect of a [`WakeRequest`].
#[derive(Debug, PartialEq, Eq)]
pub enum Wake {
    /// No workload of the Service sleeps, or the request is about things that do not exist.
    Nothing,
    /// NetworkPolicies do not allow the connection.
    Denied,
    /// The API server writes [`woken`] for these workloads.
    Workloads {
        /// The kind and the key of each.
        keys: Vec<(Kind, String)>,
        /// The message that names the client.
        message: String,
    },
}

/// The client of a connection.
struct Client {
    /// The forms in which a pod may see it. Empty for a node, which reaches its own pods whatever the policies say.
    ends: Vec<End>,
    name: String,
}

/// Judges a request that `node` has sent.
#[must_use]
pub fn decide(request: &WakeRequest, node: &str, view: &dyn View) -> Wake {
    let Some(service) = view.get(Kind::Service, &request.service).and_then(Owner::of) else { return Wake::Nothing };
    let mut asleep = Stopping::behind(&service, view);
    asleep.retain(|it| it.state.is_stopping());
    let Ok(bridge) = request.bridge_address.parse() else { return Wake::Nothing };
    let Some(client) = client_of(request, node, bridge, view).filter(|_| !asleep.is_empty()) else {
        return Wake::Nothing;
    };
    let namespace = &service.meta().namespace;
    let ports = Service::from_json(&service.json).spec.ports;
    let Some(port) = ports.iter().find(|port| port.port == i64::from(request.port)) else { return Wake::Nothing };
    let of_receiver = NamespacePolicies::read(view, namespace);
    let is_allowed = |workload: &Owner| {
        let pod = template_pod(workload)?;
        let port = u16::try_from(endpoints::resolve(port, &pod)?.port).ok()?;
        // The pod has no address yet. That of the bridge lies in the same range.
        let to = End {
            named_ports: NamedPort::all_of(pod.spec()),
            ..end(view, bridge, namespace, pod.meta().labels.clone())
        };
        let passes = |from: &End| {
            let connection = Connection { from, to: &to, port };
            let may_leave = || NamespacePolicies::read(view, &from.namespace).keep_in(connection).is_empty();
            of_receiver.keep_out(connection).is_empty() && (from.namespace.is_empty() || may_leave())
        };
        Some(client.ends.is_empty() || client.ends.iter().any(passes))
    };
    asleep.retain(|it| is_allowed(&it.workload) == Some(true));
    if asleep.is_empty() {
        return Wake::Denied;
    }
    let keys = asleep.iter().map(|it| (it.workload.kind, it.workload.object.key())).collect();
    Wake::Workloads { keys, message: format!("{WOKEN_BY}{}", client.name) }
}

/// A workload in the state `Waking`. `None` if it is awake already.
#[must_use]
pub fn woken(workload: &Object, message: &str, now: Time) -> Option<Object> {
    let mut json = json!(workload.as_document()?.fields().ok()?);
    json["status"]["conditions"] = Sleeping::conditions_after_wake(&json["status"], message, now)?;
    Some(document(workload.kind_of()?, workload.meta().clone(), json))
}

fn client_of(request: &WakeRequest, node: &str, bridge: Ipv4Addr, view: &dyn View) -> Option<Client> {
    let address: Ipv4Addr = request.client.parse().ok()?;
    if request.is_node {
        return Some(Client { ends: Vec::new(), name: format!("the node {node}") });
    }
    if request.is_gateway {
        return Some(Client { ends: vec![End::of_gateway(view, address)], name: format!("the gateway of {node}") });
    }
    if request.pod.is_empty() {
        let ends = [address, bridge].map(|address| End::in_namespace(view, "", address));
        return Some(Client { ends: ends.into(), name: format!("{address} through the node {node}") });
    }
    let stored = view.get(Kind::Pod, &request.pod)?;
    let pod = stored.as_pod().filter(|pod| pod.node_name() == Some(node))?;
    // The readers of a workload must not learn the pods of other namespaces.
    let is_neighbour = request.service.split('/').next() == Some(pod.namespace());
    let name = if is_neighbour { format!("the pod {}", pod.name()) } else { address.to_string() };
    Some(Client { ends: vec![end(view, address, pod.namespace(), pod.meta().labels.clone())], name })
}

fn end(view: &dyn View, address: Ipv4Addr, namespace: &str, labels: BTreeMap<String, String>) -> End {
    End { labels, ..End::in_namespace(view, namespace, address) }
}
