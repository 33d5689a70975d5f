//! Decides whether the NetworkPolicies of a namespace let one TCP connection pass. `minictl why` shows the result.

use std::{collections::BTreeMap, net::Ipv4Addr};

use minipod_proto::{
    Kind, Resource, cidr,
    policies::{NamedPort, protocol_number},
    selector::LabelSelector,
    v1::{Pod, SelectingPolicy, selecting_policy::Rule},
};

use super::{gateway, groups::Query, spec};
use crate::ClusterView;

/// The IP protocol number of TCP.
const TCP: u8 = 6;

/// One end of a connection.
#[derive(Debug, Clone)]
pub struct ConnectionEnd {
    /// Its address.
    pub address: Ipv4Addr,
    /// The namespace of its pod; empty for an address that belongs to no pod.
    pub namespace: String,
    /// The labels of that namespace.
    pub namespace_labels: BTreeMap<String, String>,
    /// The labels of its pod.
    pub labels: BTreeMap<String, String>,
    /// Its pod's named ports.
    pub named_ports: Vec<NamedPort>,
}

impl ConnectionEnd {
    /// An end without labels and ports of its own.
    #[must_use]
    pub fn in_namespace(view: &dyn ClusterView, namespace: &str, address: Ipv4Addr) -> ConnectionEnd {
        let stored = view.get(Kind::Namespace, namespace);
        ConnectionEnd {
            address,
            namespace: namespace.to_owned(),
            namespace_labels: stored.map(|it| it.meta().labels.clone()).unwrap_or_default(),
            labels: BTreeMap::new(),
            named_ports: Vec::new(),
        }
    }

    /// A pod with this address, or a placeholder for a future pod that will get a similar address.
    pub fn of_pod(view: &dyn ClusterView, pod: &Pod, address: Ipv4Addr) -> ConnectionEnd {
        let labels = pod.meta().labels.clone();
        let named_ports = NamedPort::all_of(pod.spec());
        ConnectionEnd { labels, named_ports, ..ConnectionEnd::in_namespace(view, pod.namespace(), address) }
    }

    /// The gateway (a node's built-in ingress proxy) with this address.
    #[must_use]
    pub fn of_gateway(view: &dyn ClusterView, address: Ipv4Addr) -> ConnectionEnd {
        ConnectionEnd { labels: gateway::labels(), ..ConnectionEnd::in_namespace(view, gateway::NAMESPACE, address) }
    }
}

/// A TCP connection.
#[derive(Debug, Clone, Copy)]
pub struct Connection<'a> {
    /// The end that opens it.
    pub from: &'a ConnectionEnd,
    /// The end that accepts it.
    pub to: &'a ConnectionEnd,
    /// The port of `to`.
    pub port: u16,
}

/// The policies of one namespace.
pub struct NamespacePolicies {
    policies: Vec<(SelectingPolicy, LabelSelector)>,
    /// The peer selectors of each address group. Group id N is at index N - 1.
    groups: Vec<Query>,
}

impl NamespacePolicies {
    /// Reads the policies in the same way as for the nodes.
    pub fn read(view: &dyn ClusterView, namespace: &str) -> NamespacePolicies {
        let mut groups = Vec::new();
        let mut policies = Vec::new();
        for stored in view.list(Kind::NetworkPolicy, namespace) {
            let policy = spec::read(stored, view, &mut |query| {
                groups.push(query);
                groups.len() as u64
            });
            let selector = policy.pod_selector.as_ref().and_then(|it| LabelSelector::from_message(it).ok());
            policies.push((policy, selector.unwrap_or_default()));
        }

        NamespacePolicies { policies, groups }
    }

    /// The keys of the policies that block ingress to the receiver, a pod of this namespace. Empty: allowed.
    #[must_use]
    pub fn blocking_ingress(&self, connection: Connection) -> Vec<&str> {
        let isolating = self.selecting(connection.to).filter(|policy| policy.isolates_ingress);
        let (trials, isolating): (Vec<_>, Vec<_>) = isolating.partition(|policy| policy.is_for_trial());
        let admits = |policy: &SelectingPolicy| policy.ingress.iter().any(|rule| self.has_peer(rule, connection.from));
        if let Some(closed) = trials.into_iter().find(|trial| !admits(trial)) {
            return vec![closed.key.as_str()];
        }

        let mut rules = isolating.iter().flat_map(|policy| &policy.ingress);
        if rules.any(|rule| self.has_peer(rule, connection.from) && has_port(rule, connection)) {
            return Vec::new();
        }
        isolating.into_iter().map(|policy| policy.key.as_str()).collect()
    }

    /// The keys of the policies that block egress from the sender, a pod of this namespace. Empty: allowed.
    #[must_use]
    pub fn blocking_egress(&self, connection: Connection) -> Vec<&str> {
        let isolating: Vec<_> = self.selecting(connection.from).filter(|policy| policy.isolates_egress).collect();
        let mut rules = isolating.iter().flat_map(|policy| &policy.egress);
        if rules.any(|rule| self.has_peer(rule, connection.to) && has_port(rule, connection)) {
            return Vec::new();
        }
        isolating.into_iter().map(|policy| policy.key.as_str()).collect()
    }

    /// The key of a policy that lets clients reach a pod with the labels `with`, and not one with `without`.
    pub fn admitting_only(&self, with: &BTreeMap<String, String>, without: &BTreeMap<String, String>) -> Option<&str> {
        let mut admitting = self.policies.iter().filter(|(policy, _)| !policy.ingress.is_empty());
        let (policy, _) = admitting.find(|(_, selector)| selector.matches(with) && !selector.matches(without))?;
        Some(&policy.key)
    }

    fn selecting<'a>(&'a self, pod: &ConnectionEnd) -> impl Iterator<Item = &'a SelectingPolicy> {
        self.policies.iter().filter(|(_, selector)| selector.matches(&pod.labels)).map(|(policy, _)| policy)
    }

    fn has_peer(&self, rule: &Rule, peer: &ConnectionEnd) -> bool {
        let has = |range: &String| cidr::parse_v4(range).is_some_and(|range| range.contains(&peer.address));
        let group = usize::try_from(rule.peer_group).ok().and_then(|id| self.groups.get(id.checked_sub(1)?));
        let selects = |query: &Query| query.selects(&peer.namespace, Some(&peer.namespace_labels), &peer.labels);
        rule.blocks.iter().any(|block| has(&block.cidr) && !block.except.iter().any(has))
            || (!peer.namespace.is_empty() && group.is_some_and(selects))
    }
}

fn has_port(rule: &Rule, connection: Connection) -> bool {
    let Connection { to, port, .. } = connection;
    let mut numbered = rule.ports.iter().filter(|it| it.name.is_empty() && protocol_number(&it.protocol) == Some(TCP));
    let mut named = to.named_ports.iter().filter_map(|named| named.wanted_by(&rule.ports, to.address));
    rule.ports.is_empty()
        || numbered.any(|it| (it.first..=it.last).contains(&port.into()))
        || named.any(|member| member.protocol == TCP && member.port == port)
}
