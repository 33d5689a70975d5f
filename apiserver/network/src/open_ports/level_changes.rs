//! Finds what changes for the clients of published ports when an upgraded cluster becomes closed by default. It compares
//! the present list of ports with the one that the cluster will have.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::{ClusterView, Service, SharedObject, TrafficPolicy};
use minipod_apiserver_problem_rules::data::AccessChange;
use minipod_apiserver_write::editors::{NewRefusal, trust_command};
use minipod_decisions::restrictions::mistakes_in;
use minipod_proto::{
    Kind, Resource,
    publishing::{OUTSIDE_CLIENT, POLICY_ALL, POLICY_LABEL, firewall_command, needs_requested_policy},
    selector::LabelSelector,
    v1::{OpenPort, open_port::Scope},
};

use super::opening::Via;

/// A cluster as it will be once its upgrade is finished.
pub(super) struct Finished<'a>(pub &'a dyn ClusterView);

impl ClusterView for Finished<'_> {
    fn get(&self, kind: Kind, key: &str) -> Option<SharedObject> {
        self.0.get(kind, key)
    }

    fn select(&self, kind: Kind, namespace: &str, labels: &LabelSelector) -> Vec<SharedObject> {
        self.0.select(kind, namespace, labels)
    }

    fn dependents(&self, uid: &str) -> Vec<SharedObject> {
        self.0.dependents(uid)
    }

    fn is_closed_by_default(&self) -> bool {
        true
    }
}

/// The changes from the rows `before` to the rows `after`, in a stable order.
pub(super) fn between(before: &[OpenPort], after: &[OpenPort], view: &dyn ClusterView) -> BTreeSet<AccessChange> {
    let place = |row: &OpenPort| (row.node.clone(), row.address.clone(), row.protocol.clone(), row.port);
    let later: BTreeMap<_, &OpenPort> = after.iter().map(|row| (place(row), row)).collect();
    let has_several_nodes = view.list(Kind::Node, "").len() > 1;

    let mut changes = BTreeSet::new();
    for row in before.iter().filter(|row| row.scope() != Scope::Loopback) {
        let Some(next) = later.get(&place(row)) else {
            changes.insert(closing(row, view));
            continue;
        };

        if !row.host_firewall_applies {
            changes.extend(firewall_change(row));
        }
        if next.has_source_ranges && !row.has_source_ranges {
            changes.insert(range_change(row));
        }
        if has_several_nodes && is_of_service(row) && row.via != Via::HealthCheck.name() {
            changes.extend(address_change(row, view));
        }
    }

    changes
}

fn is_of_service(row: &OpenPort) -> bool {
    row.owner_kind == Kind::Service.name()
}

/// The port as firewalls write it.
fn port_of(row: &OpenPort) -> String {
    format!("{}/{}", row.port, row.protocol.to_lowercase())
}

/// A pod's name is left out, so that a restart does not change the list.
fn described(row: &OpenPort) -> String {
    let owner = if is_of_service(row) { format!("service {}", row.owner) } else { "a pod".to_owned() };
    format!("port {} of {owner}", port_of(row))
}

/// A minictl command line about the row's Service.
fn about_service(verb: &str, row: &OpenPort, rest: &str) -> String {
    let (namespace, name) = row.owner.split_once('/').unwrap_or_default();
    format!("minictl {verb} service/{name} -n {namespace} {rest}")
}

/// The command that makes a node publish everything.
pub(super) fn publish_all(node: &str) -> String {
    format!("minictl label node {node} --overwrite {POLICY_LABEL}={POLICY_ALL}")
}

fn closing(row: &OpenPort, view: &dyn ClusterView) -> AccessChange {
    let nodes = view.list(Kind::Node, "");
    let all = || nodes.iter().filter_map(|node| node.as_node());
    let service = view.get(Kind::Service, &row.owner);

    let is_by_policy = !is_of_service(row)
        || (all().any(|node| node.name() == row.node && needs_requested_policy(node, all()))
            && service.is_some_and(|service| mistakes_in(service.meta()).is_empty()));
    let (cause, command) = if is_by_policy {
        ("that node publishes only on request", publish_all(&row.node))
    } else {
        (
            "the Service restricts it",
            about_service("edit", row, "# remove its loadBalancerIP or its unknown minipod.dev key"),
        )
    };

    AccessChange {
        subject: format!("{}-{}-closes", row.node, port_of(row).replace('/', "-")),
        description: format!("{} will close at {} of node {}, because {cause}", described(row), row.address, row.node),
        command,
    }
}

/// The change for a namespace that has editors.
pub(super) fn of_namespace(name: &str, refusal: NewRefusal) -> AccessChange {
    let change = match refusal {
        NewRefusal::PodsAndEntry => {
            "refuse new pods, workloads and Sidecars beyond the Pod Security Standard baseline, such as those with \
             host paths, and let only administrators use exec, attach, cp and backup hooks in such pods"
        }
        NewRefusal::Entry => {
            "let only administrators use exec, attach, cp and backup hooks in its pods beyond the Pod Security \
             Standard baseline"
        }
    };

    AccessChange {
        subject: format!("namespace-{name}"),
        description: format!(
            "namespace {name} will {change}, because the users who may edit it would get root on a node"
        ),
        command: trust_command(name),
    }
}

/// The change for a cluster that is not encrypted, and has no such choice on record.
pub(super) fn of_encryption() -> AccessChange {
    AccessChange {
        subject: "network-encryption".to_owned(),
        description: "the network between the nodes will be encrypted if all nodes can, which needs their WireGuard \
                      port (UDP 7657 by default). Other machines then reach no pod IPs and cluster IPs"
            .to_owned(),
        command: "minictl network decrypt".to_owned(),
    }
}

fn firewall_change(row: &OpenPort) -> Option<AccessChange> {
    let port = port_of(row);
    let (number, protocol) = port.split_once('/')?;
    if row.node.is_empty() {
        return Some(AccessChange {
            subject: format!("{}-{number}-{protocol}", row.address),
            description: format!("{} at {} will be subject to the nodes' forward rules", described(row), row.address),
            command: format!(
                "iptables -I FORWARD -p {protocol} -m conntrack --ctorigdst {} --ctorigdstport {number} -j ACCEPT",
                row.address
            ),
        });
    }

    let command = firewall_command(&row.host_firewall, protocol, number)?;
    Some(AccessChange {
        subject: format!("{}-{number}-{protocol}", row.node),
        description: format!("{} will be subject to {} on node {}", described(row), row.host_firewall, row.node),
        command,
    })
}

fn range_change(row: &OpenPort) -> AccessChange {
    AccessChange {
        subject: format!("{}-{}", row.owner.replace('/', "-"), row.port),
        description: format!("node {} will accept only the Service's source ranges", described(row)),
        command: about_service("edit", row, "# add the other clients to loadBalancerSourceRanges"),
    }
}

fn address_change(row: &OpenPort, view: &dyn ClusterView) -> Option<AccessChange> {
    let service = view.get_typed::<Service>(&row.owner)?;

    (service.spec.external_traffic_policy != TrafficPolicy::Local).then(|| AccessChange {
        subject: row.owner.replace('/', "-"),
        description: format!(
            "the pods of service {} will see {OUTSIDE_CLIENT}, and no longer a node's address, for an outside client \
             that comes through another node. This matters if they or a NetworkPolicy trust the nodes' addresses",
            row.owner
        ),
        command: about_service("patch", row, r#"-p '{"spec": {"externalTrafficPolicy": "Local"}}'"#),
    })
}
