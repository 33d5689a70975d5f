//! Compiles one NetworkPolicy into the form that is sent to nodes.
//!
//! Parsing fails closed: an invalid rule or peer allows nothing. If the policy's selector cannot be parsed, the policy
//! isolates its whole namespace.

use minipod_api_types::{
    IntOrString, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicyType, ParsedContent,
};
use minipod_proto::{
    cidr,
    publishing::OUTSIDE_CLIENT,
    selector::LabelSelector,
    v1::{
        self, SelectingPolicy,
        selecting_policy::{Block, Port, Rule},
    },
};

use super::groups::{Namespaces, Peer, Query};
use crate::{
    ClusterView, SharedObject,
    shared_networks::{self, NetworkId, NetworkPods},
};

/// The label that each namespace has, with its name as the value.
const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";

/// Compiles a policy. `group` returns the id of the address group (the set of pod addresses) for a peer query.
pub(super) fn read(
    stored: SharedObject,
    view: &dyn ClusterView,
    group: &mut dyn FnMut(Query) -> u64,
) -> SelectingPolicy {
    let mut message = SelectingPolicy {
        key: stored.key(),
        pod_selector: Some(v1::LabelSelector::default()),
        isolates_ingress: true,
        isolates_egress: true,
        ..SelectingPolicy::default()
    };
    let Some(policy) = stored.decoded().parsed::<NetworkPolicy>() else { return message };
    if policy.type_errors.iter().any(|fault| ["", "spec"].contains(&fault.path.as_str())) {
        return message;
    }

    let spec = &policy.value.spec;
    let namespace = &stored.meta().namespace;
    message.isolates_ingress = isolates(policy, &NetworkPolicyType::Ingress);
    message.isolates_egress = isolates(policy, &NetworkPolicyType::Egress);
    if !is_readable(policy, "spec.podSelector") || LabelSelector::from_message(&spec.pod_selector).is_err() {
        return message;
    }

    message.pod_selector = Some(spec.pod_selector.clone());
    for (index, given) in spec.ingress.iter().enumerate().filter(|_| message.isolates_ingress) {
        let location = RuleLocation { policy, namespace, path: format!("spec.ingress[{index}]"), peers_field: "from" };
        let Some((mut rule, peers)) = location.rule(&given.from, &given.ports) else { continue };
        if !peers.is_empty() {
            rule.peer_group = group(Query::new(peers, &[]));
        }
        message.ingress.push(rule);
    }

    let peers = peers_of_joined_network(&stored, view);
    if message.isolates_ingress && !peers.is_empty() {
        message.ingress.push(Rule { peer_group: group(Query::new(peers, &[])), ..Rule::default() });
    }

    for (index, given) in spec.egress.iter().enumerate().filter(|_| message.isolates_egress) {
        let location = RuleLocation { policy, namespace, path: format!("spec.egress[{index}]"), peers_field: "to" };
        let Some((mut rule, peers)) = location.rule(&given.to, &given.ports) else { continue };
        if given.to.is_empty() {
            // IPv6 is only for outgoing connections. Agents without it ignore the range.
            rule.blocks.push(Block { cidr: "::/0".to_owned(), except: Vec::new() });
        }

        if rule.ports.iter().any(|port| !port.name.is_empty()) {
            // An `ipBlock` may contain any pod.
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

/// All pods on the shared network that a policy joins. A member cannot list them itself, because it may not read the
/// other namespaces.
fn peers_of_joined_network(policy: &SharedObject, view: &dyn ClusterView) -> Vec<Peer> {
    if NetworkId::joined_by(policy.meta()).is_none() {
        return Vec::new();
    }

    let network = shared_networks::network_of(view, policy);
    network.iter().flat_map(|network| &network.all).filter_map(peer_of).collect()
}

fn peer_of(pods: &NetworkPods) -> Option<Peer> {
    let namespace = LabelSelector::default().and(NAMESPACE_NAME, &pods.namespace, false).ok()?;
    let selector = LabelSelector::default().and(&pods.key, &pods.value, false).ok()?;
    Some(Peer { namespaces: Namespaces::Labelled(namespace), pods: selector })
}

fn is_readable(policy: &ParsedContent<NetworkPolicy>, path: &str) -> bool {
    !policy.type_errors.iter().any(|fault| fault.is_within(path))
}

/// Whether the policy limits the traffic in a direction. Validation accepts the empty string, which means no direction.
fn isolates(policy: &ParsedContent<NetworkPolicy>, direction: &NetworkPolicyType) -> bool {
    let spec = &policy.value.spec;
    let has_unknown_word = spec.policy_types.iter().any(|word| matches!(word, NetworkPolicyType::Unknown(_)));
    match spec.policy_types.as_slice() {
        _ if has_unknown_word || !is_readable(policy, "spec.policyTypes") => true,
        [] => {
            *direction == NetworkPolicyType::Ingress || !spec.egress.is_empty() || !is_readable(policy, "spec.egress")
        }
        types => types.contains(direction),
    }
}

/// The position of a rule in its policy.
struct RuleLocation<'a> {
    policy: &'a ParsedContent<NetworkPolicy>,
    namespace: &'a str,
    path: String,
    peers_field: &'static str,
}

impl RuleLocation<'_> {
    /// The rule without its groups, and those of its peers that select pods. `None` if the rule allows nothing.
    fn rule(&self, peers: &[NetworkPolicyPeer], ports: &[NetworkPolicyPort]) -> Option<(Rule, Vec<Peer>)> {
        let peers_path = format!("{}.{}[", self.path, self.peers_field);
        if self
            .policy
            .type_errors
            .iter()
            .any(|fault| fault.is_within(&self.path) && !fault.path.starts_with(&peers_path))
        {
            return None;
        }

        let mut rule = Rule { ports: ports.iter().map(port).collect::<Option<_>>()?, ..Rule::default() };
        if peers.is_empty() {
            rule.blocks.push(Block { cidr: "0.0.0.0/0".to_owned(), except: Vec::new() });
        }

        let mut selecting = Vec::new();
        for (index, given) in peers.iter().enumerate() {
            match &given.ip_block {
                _ if !is_readable(self.policy, &format!("{peers_path}{index}]")) => {}
                None => selecting.extend(peer(self.namespace, given)),
                Some(block) if block.cidr.is_empty() => {}
                Some(block) => rule.blocks.push(address_block(&block.cidr, &block.except)),
            }
        }

        Some((rule, selecting))
    }
}

/// [`OUTSIDE_CLIENT`] may stand for any client, also for an excepted one. So a block with exceptions omits it.
fn address_block(range: &str, except: &[String]) -> Block {
    let mut except = except.to_vec();
    if !except.is_empty() && cidr::parse_v4(range).is_some_and(|range| range.contains(&OUTSIDE_CLIENT)) {
        except.push(format!("{OUTSIDE_CLIENT}/32"));
    }

    Block { cidr: range.to_owned(), except }
}

/// `None` if a selector is invalid, so that it allows nobody.
fn peer(namespace: &str, given: &NetworkPolicyPeer) -> Option<Peer> {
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

/// `None` if a number is not a port.
fn port(given: &NetworkPolicyPort) -> Option<Port> {
    let protocol = given.protocol().to_owned();
    let end = u16::try_from(given.end_port()).ok()?;
    Some(match &given.port {
        None => Port { protocol, last: u16::MAX.into(), ..Port::default() },
        Some(IntOrString::String(name)) => Port { protocol, name: name.clone(), ..Port::default() },
        Some(IntOrString::Int(first)) => {
            let first = u16::try_from(*first).ok()?;
            Port { protocol, first: first.into(), last: first.max(end).into(), ..Port::default() }
        }
    })
}
