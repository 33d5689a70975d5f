//! Decides whether a connection that a node is holding wakes a workload that is scaled to zero. The workload has no
//! pods, so NetworkPolicies are evaluated for the pods that it would create. The nodes check the connection again when
//! it goes to a real pod.

use std::net::Ipv4Addr;

use minipod_api_types::{Service, TypedObject};
use minipod_proto::{
    Kind, Resource,
    sleep::WakeMessage,
    v1::{Pod, WakeRequest},
};

use super::{ScaleToZeroWorkload, ignored::is_ignored};
use crate::{
    ClusterView, consumers, pods,
    policies::{Connection, ConnectionEnd, NamespacePolicies, address_of_gateway},
    service_selection::selects_pod,
};

/// The effect of a [`WakeRequest`].
#[derive(Debug, PartialEq, Eq)]
pub enum WakeDecision {
    /// No workload of the Service sleeps, or the request is about things that do not exist.
    Nothing,
    /// The connection does not count as activity, so the node refuses it.
    Ignored,
    /// NetworkPolicies do not allow the connection. The API server writes [`super::with_denial`].
    Denied {
        /// The kind and the key of each workload.
        keys: Vec<(Kind, String)>,
        /// A message that identifies the client.
        message: String,
    },
    /// The API server writes [`super::woken`] for these workloads.
    Workloads {
        /// The kind and the key of each.
        keys: Vec<(Kind, String)>,
        /// A message that identifies the client.
        message: String,
    },
}

/// The client of a connection.
struct Client {
    /// The source identities under which a pod may see it. Empty for a node, which reaches its own pods whatever the
    /// policies say.
    ends: Vec<ConnectionEnd>,
    name: String,
}

/// Evaluates a request that `node` has sent.
#[must_use]
pub fn decide(request: &WakeRequest, node: &str, view: &dyn ClusterView) -> WakeDecision {
    let Some(service) = view.get_typed::<Service>(&request.service) else { return WakeDecision::Nothing };
    let mut asleep = ScaleToZeroWorkload::behind(&service, view);
    let ignoring = asleep.extract_if(.., |it| is_ignored(request, &it.workload, &service, view)).count();
    if ignoring > 0 && asleep.is_empty() {
        return WakeDecision::Ignored;
    }

    asleep.retain(|it| it.state.is_stopping());
    let Ok(bridge) = request.bridge_address.parse() else { return WakeDecision::Nothing };
    let Some(client) = client_of(request, node, bridge, view).filter(|_| !asleep.is_empty()) else {
        return WakeDecision::Nothing;
    };

    let ports = &service.spec.ports;
    let Some(port) = ports.iter().find(|port| port.port == i64::from(request.port)) else {
        return WakeDecision::Nothing;
    };
    let of_receiver = NamespacePolicies::read(view, &service.meta().namespace);
    let is_allowed = |pod: &Pod| {
        // A webhook may add a port with this name. With the number 0, only the rules for all ports match.
        let port =
            pods::resolve_target_port(port, pod).and_then(|target| u16::try_from(target.port()).ok()).unwrap_or(0);

        // The pod has no address yet. The bridge's address is in the same range.
        let to = ConnectionEnd::of_pod(view, pod, bridge);
        let passes = |from: &ConnectionEnd| {
            let connection = Connection { from, to: &to, port };
            let may_leave = || NamespacePolicies::read(view, &from.namespace).blocking_egress(connection).is_empty();
            of_receiver.blocking_ingress(connection).is_empty() && (from.namespace.is_empty() || may_leave())
        };
        client.ends.is_empty() || client.ends.iter().any(passes)
    };

    let mut allowed = Vec::new();
    let mut denied = Vec::new();
    for ScaleToZeroWorkload { workload, .. } in &asleep {
        let mut pods = consumers::pods_of(&workload.object, view);
        pods.retain(|pod| selects_pod(&service, pod));
        let keys = if pods.iter().any(is_allowed) { &mut allowed } else { &mut denied };
        keys.extend(pods.first().map(|_| (workload.kind, workload.object.key())));
    }

    if !allowed.is_empty() {
        return WakeDecision::Workloads { keys: allowed, message: WakeMessage { by: &client.name }.encode() };
    }

    let target = format!("the port {} of the Service {}", request.port, service.name());
    let message = format!("a NetworkPolicy keeps {} from {target}, so its connection has woken nothing", client.name);
    if denied.is_empty() { WakeDecision::Nothing } else { WakeDecision::Denied { keys: denied, message } }
}

/// Whether NetworkPolicies keep all gateways (the nodes' built-in ingress proxies) from waking the workloads of a
/// Service, at all ports that count as activity.
pub fn denies_gateways(service: &TypedObject<Service>, view: &dyn ClusterView) -> bool {
    /// Few policies distinguish between gateways, so a sample of this size represents all.
    const MAX_GATEWAYS: usize = 4;
    let key = service.object().key();
    let ports = &service.spec.ports;
    let mut is_denied = false;
    let nodes = view.list(Kind::Node, "");

    for gateway in nodes.iter().filter_map(|it| address_of_gateway(it.as_node()?)).take(MAX_GATEWAYS) {
        for port in ports.iter().filter_map(|it| u16::try_from(it.port).ok()) {
            match decide_for_gateway(gateway, &key, port, view) {
                WakeDecision::Denied { .. } => is_denied = true,
                WakeDecision::Ignored => {}
                WakeDecision::Nothing | WakeDecision::Workloads { .. } => return false,
            }
        }
    }

    is_denied
}

/// The decision for a request that arrives through the gateway with this address.
#[must_use]
pub fn decide_for_gateway(gateway: Ipv4Addr, service: &str, port: u16, view: &dyn ClusterView) -> WakeDecision {
    let request = WakeRequest {
        service: service.to_owned(),
        port: port.into(),
        client: gateway.to_string(),
        bridge_address: gateway.to_string(),
        is_gateway: true,
        ..WakeRequest::default()
    };
    decide(&request, "", view)
}

fn client_of(request: &WakeRequest, node: &str, bridge: Ipv4Addr, view: &dyn ClusterView) -> Option<Client> {
    let address: Ipv4Addr = request.client.parse().ok()?;
    if request.is_node {
        return Some(Client { ends: Vec::new(), name: format!("the node {node}") });
    }
    if request.is_gateway {
        return Some(Client {
            ends: vec![ConnectionEnd::of_gateway(view, address)],
            name: format!("the gateway of {node}"),
        });
    }
    if request.pod.is_empty() {
        let ends = [address, bridge].map(|address| ConnectionEnd::in_namespace(view, "", address));
        return Some(Client { ends: ends.into(), name: format!("{address} through the node {node}") });
    }

    let stored = view.get(Kind::Pod, &request.pod)?;
    let pod = stored.as_pod().filter(|pod| pod.node_name() == Some(node))?;

    // The readers of a workload must not learn the pods of other namespaces.
    let is_neighbour = request.service.split('/').next() == Some(pod.namespace());
    let name = if is_neighbour { format!("the pod {}", pod.name()) } else { address.to_string() };
    Some(Client { ends: vec![ConnectionEnd::of_pod(view, pod, address)], name })
}
