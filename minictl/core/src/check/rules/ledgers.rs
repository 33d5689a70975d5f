//! A rule of `minictl check`: compares each node's resource ledger (the stored record of its capacity and usage) with
//! its pods' requests and host ports. All data is from one revision, so one pass confirms a finding. The sums are
//! computed independently of the API server's ledger code.

use std::collections::{BTreeMap, BTreeSet};

use minipod_proto::resources::{amount_text, node_allocatable};
use minipod_proto::v1::{Node, Pod, StoredLedger};
use minipod_proto::{Resource, resize};

use crate::check::cluster_state::StoreSnapshot;
use crate::check::finding::{Confirmation, Finding, Invariant};

type Amounts = BTreeMap<String, i64>;
/// A host port: its number, protocol and address, and the uid of its pod.
type Port<'a> = (i32, &'a str, &'a str, &'a str);

pub(super) fn evaluate(store: &StoreSnapshot, out: &mut Vec<Finding>) {
    let names = store.nodes.keys().chain(store.ledgers.keys());
    let mut pods_of: BTreeMap<&str, Vec<&Pod>> = names.map(|name| (name.as_str(), Vec::new())).collect();
    for pod in store.pods.iter().filter(|pod| !pod.is_terminal()) {
        if let Some(node) = pod.node_name() {
            pods_of.entry(node).or_default().push(pod);
        }
    }

    for (name, pods) in pods_of {
        let problems = match store.ledgers.get(name) {
            None => vec!["it has no record of resources".to_owned()],
            Some(ledger) if !ledger.problem.is_empty() => {
                vec![format!("its record of resources cannot be decoded: {}", ledger.problem)]
            }
            Some(ledger) => [amounts(ledger, store.nodes.get(name), &pods), ports(ledger, &pods)].concat(),
        };
        let finding =
            |problem| Finding::new(Invariant::Resources, Confirmation::Once, format!("node {name}: {problem}"));
        out.extend(problems.into_iter().map(finding));
    }
}

fn amounts(ledger: &StoredLedger, node: Option<&Node>, pods: &[&Pod]) -> Vec<String> {
    let mut sum = Amounts::new();
    for pod in pods {
        match resize::bound_requests(pod) {
            Ok(requests) => {
                for (resource, amount) in requests.iter() {
                    let total = sum.entry(resource.to_owned()).or_default();
                    *total = total.saturating_add(amount);
                }
            }
            Err(error) => return vec![format!("the requests of pod {} have no sum: {error}", pod.key())],
        }
    }

    let mut problems: Vec<String> = differences(&ledger.used, &sum)
        .map(|(resource, used, sum)| {
            format!("its record of resources has {resource} {used} in use, and its pods request {sum}")
        })
        .collect();

    // A deleted node's ledger is kept until its last pod is deleted.
    let Some(allocatable) = node.and_then(|node| node_allocatable(node).ok()) else { return problems };
    let stated: Amounts = allocatable.iter().map(|(resource, amount)| (resource.to_owned(), amount)).collect();
    problems.extend(differences(&ledger.allocatable, &stated).map(|(resource, noted, stated)| {
        format!("its record of resources has {resource} {noted} allocatable, and the node has {stated}")
    }));
    for (resource, amount) in sum.iter().filter(|(resource, amount)| **amount > allocatable.get(resource)) {
        let amount = amount_text(resource, *amount);
        let limit = amount_text(resource, allocatable.get(resource));
        problems.push(format!("it is overcommitted: its pods request {resource} {amount} of {limit}"));
    }

    problems
}

/// The resources whose amounts differ, each with both amounts as text. A missing amount is 0.
fn differences<'a>(one: &'a Amounts, other: &'a Amounts) -> impl Iterator<Item = (&'a str, String, String)> {
    let resources: BTreeSet<&String> = one.keys().chain(other.keys()).collect();
    resources.into_iter().filter_map(move |resource| {
        let [a, b] = [one, other].map(|amounts| amounts.get(resource).copied().unwrap_or(0));
        (a != b).then(|| (resource.as_str(), amount_text(resource, a), amount_text(resource, b)))
    })
}

fn ports(ledger: &StoredLedger, pods: &[&Pod]) -> Vec<String> {
    let mut wanted: BTreeMap<Port<'_>, &Pod> = BTreeMap::new();
    for pod in pods {
        for port in pod.spec().host_ports() {
            let protocol = if port.protocol.is_empty() { "TCP" } else { &port.protocol };
            wanted.insert((port.host_port, protocol, &port.host_ip, pod.uid()), pod);
        }
    }

    let noted: BTreeSet<Port<'_>> =
        ledger.ports.iter().map(|port| (port.port, &*port.protocol, &*port.host_ip, &*port.pod_uid)).collect();
    let mut problems = Vec::new();
    for (number, protocol, _, uid) in noted.iter().filter(|port| !wanted.contains_key(port)) {
        problems.push(format!(
            "its record of resources has host port {number}/{protocol} for the uid {uid}, which does not use it"
        ));
    }

    let is_any = |ip: &str| ["", "0.0.0.0", "::"].contains(&ip);
    for (port @ (number, protocol, ip, uid), pod) in &wanted {
        if !noted.contains(port) {
            problems.push(format!("its record of resources lacks host port {number}/{protocol} of pod {}", pod.key()));
        }
        let same_port = wanted.range(*port..).take_while(|(other, _)| (other.0, other.1) == (*number, *protocol));
        for (_, other) in
            same_port.filter(|(other, _)| other.3 != *uid && (other.2 == *ip || is_any(other.2) || is_any(ip)))
        {
            problems.push(format!("pods {} and {} both have host port {number}/{protocol}", pod.key(), other.key()));
        }
    }

    problems
}
