//! Reads a NetworkPolicy. Kubernetes' types are not in this crate, so this is the only file that reads its JSON.

use minipod_kube_schema::{elements, rules, text};
use minipod_proto::{
    selector::LabelSelector,
    v1::{
        self, SelectingPolicy,
        selecting_policy::{Block, Port, Rule},
    },
};
use serde_json::Value as Json;

use super::groups::{Namespaces, Peer, Query};
use crate::{
    SharedObject,
    owner::{Owner, int},
};

/// The policy for the nodes. `group` gives the id of the group for a query.
pub(super) fn read(stored: SharedObject, group: &mut dyn FnMut(Query) -> u64) -> Option<SelectingPolicy> {
    let key = stored.key();
    let policy = Owner::of(stored)?;
    let spec = policy.spec();
    let namespace = &policy.meta().namespace;
    let isolates = |direction: &str| elements(&spec["policyTypes"]).iter().any(|one| one == direction);
    let pod_selector = match &spec["podSelector"] {
        Json::Null => Some(v1::LabelSelector::default()),
        selector => serde_json::from_value(selector.clone()).ok(),
    };
    let mut message = SelectingPolicy {
        key,
        pod_selector,
        isolates_ingress: isolates("Ingress"),
        isolates_egress: isolates("Egress"),
        ..SelectingPolicy::default()
    };
    for json in elements(&spec["ingress"]).iter().filter(|_| isolates("Ingress")) {
        let (mut rule, peers) = rule(namespace, &json["from"], &json["ports"]);
        if !peers.is_empty() {
            rule.peer_group = group(Query::new(peers, &[]));
        }
        message.ingress.push(rule);
    }
    for json in elements(&spec["egress"]).iter().filter(|_| isolates("Egress")) {
        let (mut rule, peers) = rule(namespace, &json["to"], &json["ports"]);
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
    Some(message)
}

/// A rule without its groups, and those of its peers that select pods.
fn rule(namespace: &str, peers: &Json, ports: &Json) -> (Rule, Vec<Peer>) {
    let mut rule = Rule { ports: elements(ports).iter().map(port).collect(), ..Rule::default() };
    let mut selecting = Vec::new();
    for json in elements(peers) {
        match &json["ipBlock"] {
            Json::Null => selecting.extend(peer(namespace, json)),
            block => rule.blocks.push(Block {
                cidr: text(&block["cidr"]).to_owned(),
                except: elements(&block["except"]).iter().map(|one| text(one).to_owned()).collect(),
            }),
        }
    }
    if elements(peers).is_empty() {
        rule.blocks.push(Block { cidr: "0.0.0.0/0".to_owned(), except: Vec::new() });
    }
    (rule, selecting)
}

/// `None` if a selector is invalid, so that it allows nobody.
fn peer(namespace: &str, json: &Json) -> Option<Peer> {
    let namespaces = match &json["namespaceSelector"] {
        Json::Null => Namespaces::Named(namespace.to_owned()),
        selector => Namespaces::Labelled(rules::selector(selector).ok()?),
    };
    let pods = match &json["podSelector"] {
        Json::Null => LabelSelector::default(),
        selector => rules::selector(selector).ok()?,
    };
    Some(Peer { namespaces, pods })
}

fn port(json: &Json) -> Port {
    let number = |value: &Json| u32::try_from(int(value)).unwrap_or(0);
    let protocol = text(&json["protocol"]).to_owned();
    if let Some(name) = json["port"].as_str() {
        return Port { protocol, name: name.to_owned(), ..Port::default() };
    }
    let first = number(&json["port"]);
    let last = if first == 0 { u16::MAX.into() } else { first.max(number(&json["endPort"])) };
    Port { protocol, first, last, name: String::new() }
}
