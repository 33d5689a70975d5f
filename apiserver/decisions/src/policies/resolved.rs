//! Resolves NetworkPolicies into the legacy form that agents of version 0.1.1 need. It has only addresses and numbers,
//! and repeats the peers of a rule for each port. So an agent gets only the policies of its own pods.

use std::collections::{BTreeMap, BTreeSet};

use minipod_proto::{
    Resource,
    policies::{Member, NamedPort, PROTOCOLS, PolicySet},
    v1::{Pod, PodPolicy, pod_policy::Permit, selecting_policy::Rule},
};

use super::address_of;

/// Maximum number of addresses in the rules of one policy. A rule that would exceed this allows nothing.
const MAX_ADDRESSES: usize = 1_000_000;

/// The policies that select some of these pods, with only these pods.
#[must_use]
pub fn resolved(set: &PolicySet, pods: &[&Pod]) -> Vec<PodPolicy> {
    let mut by_namespace: BTreeMap<&str, Vec<&Pod>> = BTreeMap::new();
    for pod in pods.iter().filter(|pod| address_of(pod).is_some()) {
        by_namespace.entry(pod.namespace()).or_default().push(pod);
    }

    let mut all = Vec::new();
    for (namespace, pods) in by_namespace {
        for policy in set.in_namespace(namespace) {
            let is_selected = |pod: &&Pod| pod.metadata.as_ref().is_some_and(|meta| policy.selects(&meta.labels));
            let own: Vec<&Pod> = pods.iter().copied().filter(is_selected).collect();
            if own.is_empty() {
                continue;
            }

            let message = &policy.message;
            let mut remaining = MAX_ADDRESSES;
            let ingress =
                message.ingress.iter().flat_map(|rule| permits(set, rule, &own_ports(rule, &own), &mut remaining));
            let ingress = ingress.collect();
            let egress = message
                .egress
                .iter()
                .flat_map(|rule| permits(set, rule, &set.members(rule.port_group), &mut remaining));
            all.push(PodPolicy {
                key: message.key.clone(),
                pods: own.iter().map(|pod| pod.status().pod_ip.clone()).collect(),
                isolates_ingress: message.isolates_ingress,
                isolates_egress: message.isolates_egress,
                ingress,
                egress: egress.collect(),
            });
        }
    }

    all
}

/// Resolves the rule's named ports in these pods.
fn own_ports(rule: &Rule, pods: &[&Pod]) -> BTreeSet<u64> {
    let mut members = BTreeSet::new();
    for pod in pods {
        let Some(address) = address_of(pod) else { continue };
        let declared = NamedPort::all_of(pod.spec());
        members.extend(declared.iter().filter_map(|port| port.wanted_by(&rule.ports, address)).map(Member::pack));
    }
    members
}

/// One permit (allow entry) for each IP block and port of a rule. `remaining` is the number of addresses that the
/// policy may still have.
fn permits(set: &PolicySet, rule: &Rule, named_ports: &BTreeSet<u64>, remaining: &mut usize) -> Vec<Permit> {
    // These agents have no IPv6.
    let blocks = rule.blocks.iter().filter(|block| !block.cidr.contains(':'));
    let mut peers: Vec<(Vec<String>, &[String])> =
        blocks.map(|block| (vec![block.cidr.clone()], block.except.as_slice())).collect();
    let members = set.members(rule.peer_group);
    if !members.is_empty() {
        peers.push((members.iter().map(|member| Member::unpack(*member).address.to_string()).collect(), &[]));
    }

    let targets = targets(rule, named_ports);
    let peer_count: usize = peers.iter().map(|(addresses, except)| addresses.len() + except.len()).sum();
    let Some(left) = remaining.checked_sub(peer_count * targets.len() + peers.len() * named_ports.len()) else {
        return Vec::new();
    };

    *remaining = left;
    let mut permits = Vec::new();
    for (addresses, except) in peers {
        for target in &targets {
            permits.push(Permit { peers: addresses.clone(), except: except.to_vec(), ..target.clone() });
        }
    }

    permits
}

/// The permits for the ports of a rule, without peers.
fn targets(rule: &Rule, named_ports: &BTreeSet<u64>) -> Vec<Permit> {
    if rule.ports.is_empty() {
        return vec![Permit::default()];
    }

    let range = |protocol: &str, first_port, last_port| Permit {
        protocol: protocol.to_owned(),
        first_port,
        last_port,
        ..Permit::default()
    };

    let numbered = rule.ports.iter().filter(|port| port.name.is_empty());
    let mut targets: Vec<Permit> = numbered.map(|port| range(&port.protocol, port.first, port.last)).collect();
    for (protocol, number) in PROTOCOLS {
        let mut by_port: BTreeMap<u32, Vec<String>> = BTreeMap::new();
        for member in named_ports.iter().copied().map(Member::unpack).filter(|member| member.protocol == number) {
            by_port.entry(member.port.into()).or_default().push(member.address.to_string());
        }
        targets
            .extend(by_port.into_iter().map(|(port, receivers)| Permit { receivers, ..range(protocol, port, port) }));
    }

    targets
}
