//! Puts one NetworkPolicy into the form for the nodes.
//!
//! A part that cannot be read never allows traffic. Such a rule or peer allows nothing. If the selector of the policy
//! cannot be read, the policy isolates its whole namespace.

use minipod_proto::{
    selector::LabelSelector,
    v1::{
        self, SelectingPolicy,
        selecting_policy::{Block, Port, Rule},
    },
};

use super::groups::{Namespaces, Peer, Query};
use crate::{
    SharedObject,
    kinds::network_policy::{NumberOrName, PolicyPeer, PolicyPort, PolicyType, Spec},
    lenient::{self, Strict},
    owner::Owner,
};

/// The policy for the nodes. `group` gives the id of the group for a query.
pub(super) fn read(stored: SharedObject, group: &mut dyn FnMut(Query) -> u64) -> SelectingPolicy {
    let mut message = SelectingPolicy {
        key: stored.key(),
        pod_selector: Some(v1::LabelSelector::default()),
        isolates_ingress: true,
        isolates_egress: true,
        ..SelectingPolicy::default()
    };
    let Some(policy) = Owner::of(stored) else { return message };
    let spec: Spec = lenient::read(policy.spec());
    let namespace = &policy.meta().namespace;
    message.isolates_ingress = spec.isolates(PolicyType::Ingress);
    message.isolates_egress = spec.isolates(PolicyType::Egress);
    match spec.pod_selector.0 {
        Some(selector) if LabelSelector::from_message(&selector).is_ok() => message.pod_selector = Some(selector),
        _ => return message,
    }
    for given in spec.ingress.into_iter().filter_map(|rule| rule.0).filter(|_| message.isolates_ingress) {
        let (mut rule, peers) = rule(namespace, given.from.unwrap_or_default(), given.ports.unwrap_or_default());
        if !peers.is_empty() {
            rule.peer_group = group(Query::new(peers, &[]));
        }
        message.ingress.push(rule);
    }
    for given in spec.egress.into_iter().filter_map(|rule| rule.0).filter(|_| message.isolates_egress) {
        let (mut rule, peers) = rule(namespace, given.to.unwrap_or_default(), given.ports.unwrap_or_default());
        if rule.ports.iter().any(|port| !port.name.is_empty()) {
            // A block may contain any pod.
            let receivers = if rule.blocks.is_empty() { peers.clone() } else { vec![Peer::all()] };
            rule.port_group = group(Query::new(receivers, &rule.ports));
        }
        if !peers.is_empty() {
            rule.peer_group = group(Query::new(peers, &[]));
        }
        message.egress.push(rule);
    }
    message
}

/// A rule without its groups, and those of its peers that select pods.
fn rule(namespace: &str, peers: Vec<Strict<PolicyPeer>>, ports: Vec<PolicyPort>) -> (Rule, Vec<Peer>) {
    let mut rule = Rule { ports: ports.into_iter().map(port).collect(), ..Rule::default() };
    if peers.is_empty() {
        rule.blocks.push(Block { cidr: "0.0.0.0/0".to_owned(), except: Vec::new() });
    }
    let mut selecting = Vec::new();
    for given in peers.into_iter().filter_map(|peer| peer.0) {
        match given.ip_block {
            None => selecting.extend(peer(namespace, &given)),
            Some(block) => rule.blocks.push(Block { cidr: block.cidr, except: block.except.unwrap_or_default() }),
        }
    }
    (rule, selecting)
}

/// `None` if a selector is invalid, so that it allows nobody.
fn peer(namespace: &str, given: &PolicyPeer) -> Option<Peer> {
    let namespaces = match &given.namespace_selector {
        None => Namespaces::Named(namespace.to_owned()),
        Some(selector) => Namespaces::Labelled(LabelSelector::from_message(selector).ok()?),
    };
    let pods = match &given.pod_selector {
        None => LabelSelector::default(),
        Some(selector) => LabelSelector::from_message(selector).ok()?,
    };
    Some(Peer { namespaces, pods })
}

fn port(given: PolicyPort) -> Port {
    let protocol = given.protocol.unwrap_or_default();
    match given.port {
        None => Port { protocol, last: u16::MAX.into(), ..Port::default() },
        Some(NumberOrName::Name(name)) => Port { protocol, name, ..Port::default() },
        Some(NumberOrName::Number(first)) => {
            let last = first.max(given.end_port.unwrap_or(0));
            Port { protocol, first: first.into(), last: last.into(), ..Port::default() }
        }
    }
}
