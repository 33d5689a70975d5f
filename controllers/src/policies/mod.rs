//! Puts a NetworkPolicy into the form that nodes need: addresses and ports instead of selectors and names.

use std::collections::{BTreeMap, BTreeSet};

use minipod_kube_schema::{elements, rules, text};
use minipod_proto::{
    Kind,
    selector::LabelSelector,
    v1::{PodPolicy, pod_policy},
};
use serde_json::Value as Json;

use crate::{
    Held, View,
    owner::{Owner, int},
    pods,
};

fn number(value: &Json) -> u32 {
    u32::try_from(int(value)).unwrap_or(0)
}

fn texts(list: &Json) -> Vec<String> {
    elements(list).iter().map(|one| text(one).to_owned()).collect()
}

/// The NetworkPolicy with this key; `None` if it does not exist.
#[must_use]
pub fn policy(key: &str, view: &dyn View) -> Option<PodPolicy> {
    let policy = view.get(Kind::NetworkPolicy, key).and_then(Owner::of)?;
    let (spec, namespace) = (policy.spec(), &policy.meta().namespace);
    let own = select(view, namespace, &spec["podSelector"]);
    let isolates = |direction: &str| elements(&spec["policyTypes"]).iter().any(|one| one == direction);
    let permits = |direction: &str, peers: &str| -> Vec<pod_policy::Permit> {
        let of_rule =
            |rule: &Json| permits(view, namespace, (&rule[peers], &rule["ports"]), (peers == "from").then_some(&own));
        elements(&spec[direction]).iter().flat_map(of_rule).collect()
    };
    Some(PodPolicy {
        key: key.to_owned(),
        pods: addresses(&own).collect(),
        isolates_ingress: isolates("Ingress"),
        isolates_egress: isolates("Egress"),
        ingress: permits("ingress", "from"),
        egress: permits("egress", "to"),
    })
}

/// The pods that a selector matches, without pods that have ended, use the host's network or have no IP address. An
/// absent selector matches all pods.
fn select(view: &dyn View, namespace: &str, selector: &Json) -> Vec<Held> {
    let selector = if selector.is_null() { Ok(LabelSelector::default()) } else { rules::selector(selector) };
    let mut selected = selector.map(|selector| view.select(Kind::Pod, namespace, &selector)).unwrap_or_default();
    selected.retain(|it| {
        it.as_pod().is_some_and(|pod| !pod.is_terminal() && !pod.spec().host_network && !pod.status().pod_ip.is_empty())
    });
    selected
}

fn addresses(selected: &[Held]) -> impl Iterator<Item = String> {
    pods::pods(selected).map(|(_, pod)| pod.status().pod_ip.clone())
}

/// The connections that one rule allows. A named port gets its number from the pods in `receivers`. If `receivers` is
/// `None`, it gets its number from all pods of the cluster.
fn permits(
    view: &dyn View,
    namespace: &str,
    (peers, ports): (&Json, &Json),
    receivers: Option<&Vec<Held>>,
) -> Vec<pod_policy::Permit> {
    let (mut blocks, mut selected) = (Vec::new(), Vec::new());
    for peer in elements(peers) {
        if let Some(block) = peer.get("ipBlock") {
            blocks.push((vec![text(&block["cidr"]).to_owned()], texts(&block["except"])));
        } else if let Some(selector) = peer.get("namespaceSelector") {
            let namespaces =
                rules::selector(selector).map(|it| view.select(Kind::Namespace, "", &it)).unwrap_or_default();
            selected.extend(namespaces.iter().flat_map(|it| select(view, &it.meta().name, &peer["podSelector"])));
        } else {
            selected.extend(select(view, namespace, &peer["podSelector"]));
        }
    }
    blocks.extend((!selected.is_empty()).then(|| (addresses(&selected).collect(), Vec::new())));
    if elements(peers).is_empty() {
        blocks.push((vec!["0.0.0.0/0".to_owned()], Vec::new()));
    }
    let mut targets = Vec::new();
    for port in elements(ports) {
        let protocol = text(&port["protocol"]);
        let range = |first, last, receivers| pod_policy::Permit {
            protocol: protocol.to_owned(),
            first_port: first,
            last_port: last,
            receivers,
            ..Default::default()
        };
        let Some(name) = port["port"].as_str() else {
            let first = number(&port["port"]);
            targets.push(range(
                first,
                if first == 0 { u16::MAX.into() } else { first.max(number(&port["endPort"])) },
                Vec::new(),
            ));
            continue;
        };
        let mut by_number: BTreeMap<u32, BTreeSet<String>> = BTreeMap::new();
        for (_, pod) in pods::pods(&receivers.cloned().unwrap_or_else(|| select(view, "", &Json::Null))) {
            let declared = pod.spec().all_containers().flat_map(|container| &container.ports);
            for one in declared.filter(|one| one.name == name && one.protocol == protocol) {
                by_number.entry(one.container_port.unsigned_abs()).or_default().insert(pod.status().pod_ip.clone());
            }
        }
        targets.extend(by_number.into_iter().map(|(number, ips)| range(number, number, ips.into_iter().collect())));
    }
    if elements(ports).is_empty() {
        targets.push(pod_policy::Permit::default());
    }
    let with_peers = |(peers, except): &(Vec<String>, Vec<String>)| {
        targets
            .iter()
            .map(|target| pod_policy::Permit { peers: peers.clone(), except: except.clone(), ..target.clone() })
            .collect::<Vec<_>>()
    };
    blocks.iter().flat_map(with_peers).collect()
}
