//! Compiles NetworkPolicies into the form that nodes need. A node gets the selector of each policy, and selects its own
//! pods. It does not know the pods of other nodes, so the API server turns the peers of each rule into a *group* of
//! addresses.
//!
//! | file | what it does |
//! |---|---|
//! | `spec.rs` | reads a NetworkPolicy |
//! | `groups.rs` | maintains the members of the groups |
//! | `gateway.rs` | represents a node's gateway (the built-in ingress proxy) as a pod |
//! | `ignored_clients.rs` | maintains groups of the clients whose traffic does not keep an idle workload awake |
//! | `verdict.rs` | decides whether one connection is allowed, for `minictl why` |

mod gateway;
mod groups;
mod ignored_clients;
mod spec;
#[cfg(test)]
mod tests;
mod verdict;

use std::{collections::BTreeMap, mem, net::Ipv4Addr};

pub use gateway::address_of_gateway;
use groups::Groups;
use ignored_clients::IgnoredClients;
use minipod_proto::{
    Kind,
    v1::{Pod, PolicyChanges, SelectingPolicy},
};
pub use verdict::{Connection, ConnectionEnd, NamespacePolicies};

use crate::{ClusterView, shared_networks::NetworkId};

/// The address by which policies identify a pod. A pod has none if it has terminated or uses the host network.
#[must_use]
pub fn address_of(pod: &Pod) -> Option<Ipv4Addr> {
    pod.status().pod_ip.parse().ok().filter(|_| !pod.is_terminal() && !pod.spec().host_network)
}

/// Tracks the policies, pods, gateways and namespaces, and collects the changes for the nodes. Each call reads the
/// current state of one object, so calls may come late or twice.
#[derive(Default)]
pub struct Resolver {
    policies: BTreeMap<String, SelectingPolicy>,
    groups: Groups,
    ignored: IgnoredClients,
    /// The network that each policy shares or joins.
    networks: BTreeMap<String, NetworkId>,
    /// The policies that have changed since [`Resolver::take_changes`]; `None` for a deleted one.
    changed: BTreeMap<String, Option<SelectingPolicy>>,
}

impl Resolver {
    /// Re-reads an object that may have changed.
    pub fn refresh(&mut self, kind: Kind, key: &str, view: &dyn ClusterView) {
        match kind {
            Kind::NetworkPolicy => self.refresh_with_network(key, view),
            Kind::Pod => self.groups.refresh_pod(key, view),
            Kind::Node => self.groups.refresh_gateway(key, view),
            Kind::Namespace => self.groups.refresh_namespace(key, view),
            Kind::Deployment | Kind::StatefulSet => self.ignored.refresh(kind, key, &mut self.groups, view),
            _ => {}
        }
    }

    /// Reads everything again, after changes were missed.
    pub fn refresh_all(&mut self, view: &dyn ClusterView) {
        self.groups.refresh_all(view);
        self.ignored.refresh_all(&mut self.groups, view);
        let mut keys: Vec<String> = self.policies.keys().cloned().collect();
        keys.extend(view.list(Kind::NetworkPolicy, "").iter().map(|policy| policy.key()));
        for key in keys {
            self.refresh_policy(&key, view);
        }
    }

    /// Whether changes of pods and nodes matter even without a policy.
    #[must_use]
    pub fn has_named_groups(&self) -> bool {
        !self.ignored.is_empty()
    }

    /// The changes since the last call.
    pub fn take_changes(&mut self) -> PolicyChanges {
        let mut changes = self.groups.take_changes();
        changes.group_names = self.ignored.take_changes();
        for (key, policy) in mem::take(&mut self.changed) {
            match policy {
                Some(policy) => changes.policies.push(policy),
                None => changes.removed_policies.push(key),
            }
        }
        changes
    }

    /// A policy that shares or joins a network changes the peers of the network's other policies.
    fn refresh_with_network(&mut self, key: &str, view: &dyn ClusterView) {
        let before = self.networks.get(key).cloned();
        self.refresh_policy(key, view);
        let changed: Vec<NetworkId> = before.into_iter().chain(self.networks.get(key).cloned()).collect();
        if changed.is_empty() {
            return;
        }

        let others = self.networks.iter().filter(|(other, network)| *other != key && changed.contains(network));
        let others: Vec<String> = others.map(|(other, _)| other.clone()).collect();
        for other in others {
            self.refresh_policy(&other, view);
        }
    }

    fn refresh_policy(&mut self, key: &str, view: &dyn ClusterView) {
        let stored = view.get(Kind::NetworkPolicy, key);
        match stored.as_ref().and_then(|stored| NetworkId::of(stored.meta())) {
            Some(network) => self.networks.insert(key.to_owned(), network),
            None => self.networks.remove(key),
        };

        // Acquire the new groups before releasing the old ones, so that shared groups survive.
        let new = stored.map(|stored| spec::read(stored, view, &mut |query| self.groups.acquire(query, view)));
        let old = match new.clone() {
            Some(new) => self.policies.insert(key.to_owned(), new),
            None => self.policies.remove(key),
        };
        for rule in old.iter().flat_map(|old| old.ingress.iter().chain(&old.egress)) {
            self.groups.release(rule.peer_group);
            self.groups.release(rule.port_group);
        }
        if old != new {
            self.changed.insert(key.to_owned(), new);
        }
    }
}
