//! Finds the backends from which NetworkPolicies cut off the gateways (the built-in ingress proxies). It reads nothing
//! in a namespace without policies, and otherwise usually one pod per backend.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::IpAddr,
};

use minipod_decisions::policies::{Connection, ConnectionEnd, NamespacePolicies, address_of};
use minipod_proto::Kind;
use minipod_routing::{
    NAMESPACE,
    table::{BACKEND_PREFIX, Backend, Row},
};

use super::{
    backend::MAX_GATEWAYS,
    inputs::{ExplanationInputs, service_and_port},
    nodes,
    selection::ServiceSelection,
};

/// The backends that have pods, none of which any gateway may reach. They are keyed by name.
pub(super) fn backends(facts: &ExplanationInputs) -> BTreeMap<String, Backend> {
    let view = facts.view;
    let policies = view.list(Kind::NetworkPolicy, "");
    let namespaces = BTreeSet::from_iter(policies.iter().map(|policy| policy.meta().namespace.as_str()));
    let gateways = if namespaces.is_empty() { Vec::new() } else { nodes::callers(facts) };
    if gateways.is_empty() {
        return BTreeMap::new();
    }

    // The policies of the gateways' own namespace apply to all backends.
    let prefixes: Vec<String> = if namespaces.contains(NAMESPACE) {
        vec![BACKEND_PREFIX.to_owned()]
    } else {
        namespaces.iter().map(|namespace| format!("{BACKEND_PREFIX}{namespace}/")).collect()
    };
    let mut check = PolicyCheck {
        senders: gateways.iter().take(MAX_GATEWAYS).map(|address| ConnectionEnd::of_gateway(view, *address)).collect(),
        of_senders: NamespacePolicies::read(view, NAMESPACE),
        of_receivers: HashMap::new(),
    };

    let mut blocked = BTreeMap::new();
    for row in prefixes.iter().flat_map(|prefix| facts.rows_below(prefix)) {
        if let Row::Backend(backend) = row
            && check.blocks(facts, &backend)
        {
            blocked.insert(backend.name.clone(), backend);
        }
    }
    blocked
}

struct PolicyCheck {
    senders: Vec<ConnectionEnd>,
    of_senders: NamespacePolicies,
    /// By namespace.
    of_receivers: HashMap<String, NamespacePolicies>,
}

impl PolicyCheck {
    fn blocks(&mut self, facts: &ExplanationInputs, backend: &Backend) -> bool {
        let (service, _) = service_and_port(&backend.name);
        let Some(selection) = ServiceSelection::read(facts.view, service) else { return false };
        let namespace = service.split('/').next().unwrap_or_default();
        let of_receivers = self
            .of_receivers
            .entry(namespace.to_owned())
            .or_insert_with(|| NamespacePolicies::read(facts.view, namespace));
        let ports: HashMap<IpAddr, u16> =
            backend.endpoints.iter().map(|endpoint| (endpoint.ip(), endpoint.port())).collect();

        let mut has_blocked_pod = false;
        for pod in selection.pods() {
            let Some(address) = address_of(pod) else { continue };
            let Some(&port) = ports.get(&IpAddr::V4(address)) else { continue };
            let to = ConnectionEnd::of_pod(facts.view, pod, address);
            for from in &self.senders {
                let connection = Connection { from, to: &to, port };
                if self.of_senders.blocking_egress(connection).is_empty()
                    && of_receivers.blocking_ingress(connection).is_empty()
                {
                    return false;
                }
            }
            has_blocked_pod = true;
        }
        has_blocked_pod
    }
}
