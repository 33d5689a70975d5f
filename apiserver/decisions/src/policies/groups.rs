//! Maintains the *groups* of NetworkPolicies: the sets of pod addresses that the peers of a rule select. Equal rules
//! share a group. A changed pod is compared only with the groups of its namespace, and with those that select
//! namespaces by labels.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    mem,
    net::Ipv4Addr,
};

use minipod_proto::{
    Kind,
    policies::{Member, NamedPort},
    selector::LabelSelector,
    v1::{Object, PolicyChanges, policy_changes, selecting_policy::Port},
};

use super::{address_of, gateway};
use crate::ClusterView;

type Labels = BTreeMap<String, String>;

/// The namespaces of a peer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Namespaces {
    Named(String),
    Labelled(LabelSelector),
}

/// A peer that selects pods.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Peer {
    pub namespaces: Namespaces,
    pub pods: LabelSelector,
}

impl Peer {
    pub fn all() -> Peer {
        Peer { namespaces: Namespaces::Labelled(LabelSelector::default()), pods: LabelSelector::default() }
    }
}

/// The definition of a group: the pods that one of the peers selects, or certain named ports of those pods.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Query {
    peers: BTreeSet<Peer>,
    /// The name and the protocol of each port. Empty: the members are whole pods.
    ports: BTreeSet<(String, String)>,
}

impl Query {
    pub fn new(peers: Vec<Peer>, ports: &[Port]) -> Query {
        let named = ports.iter().filter(|port| !port.name.is_empty());
        let ports = named.map(|port| (port.name.clone(), port.protocol.clone())).collect();
        Query { peers: peers.into_iter().collect(), ports }
    }

    /// Whether one of the peers selects a pod with these labels.
    pub fn selects(&self, namespace: &str, namespace_labels: Option<&Labels>, labels: &Labels) -> bool {
        let has_namespace = |peer: &Peer| match &peer.namespaces {
            Namespaces::Named(name) => name == namespace,
            Namespaces::Labelled(selector) => namespace_labels.is_some_and(|labels| selector.matches(labels)),
        };
        self.peers.iter().any(|peer| has_namespace(peer) && peer.pods.matches(labels))
    }

    /// The one namespace of all members; empty if there may be several. The named namespaces of one rule are equal.
    fn scope(&self) -> &str {
        // `Labelled` is sorted last.
        match self.peers.last().map(|peer| &peer.namespaces) {
            Some(Namespaces::Named(name)) => name,
            _ => "",
        }
    }
}

struct Group {
    query: Query,
    /// The ports of the query.
    ports: Vec<Port>,
    /// The number of rules that use the group.
    users: usize,
    /// The members, by the key of their pod.
    by_pod: HashMap<String, Vec<u64>>,
    /// The number of pods behind each member. For a moment the datastore may show two pods with one address.
    counts: HashMap<u64, usize>,
}

impl Group {
    /// The members for a pod that the group selects.
    fn members_of(&self, object: &Object) -> Vec<u64> {
        let Some(pod) = object.as_pod() else { return Vec::new() };
        let Some(address) = address_of(pod) else { return Vec::new() };
        if self.ports.is_empty() {
            return vec![Member::at(address).pack()];
        }
        let declared = NamedPort::all_of(pod.spec());
        declared.iter().filter_map(|port| port.wanted_by(&self.ports, address)).map(Member::pack).collect()
    }

    /// Sets the members of a pod, and records additions and removals in `changed`.
    fn set(&mut self, key: &str, new: Vec<u64>, changed: &mut BTreeMap<u64, bool>) {
        for member in &new {
            let count = self.counts.entry(*member).or_default();
            *count += 1;
            if *count == 1 {
                changed.insert(*member, true);
            }
        }

        let old = if new.is_empty() { self.by_pod.remove(key) } else { self.by_pod.insert(key.to_owned(), new) };
        for member in old.into_iter().flatten() {
            let count = self.counts.entry(member).or_insert(1);
            *count -= 1;
            if *count == 0 {
                self.counts.remove(&member);
                changed.insert(member, false);
            }
        }
    }

    /// Recomputes all members.
    fn fill(&mut self, view: &dyn ClusterView, changed: &mut BTreeMap<u64, bool>) {
        let mut found: HashMap<String, Vec<u64>> = self.by_pod.keys().map(|key| (key.clone(), Vec::new())).collect();
        for peer in &self.query.peers {
            let namespaces = match &peer.namespaces {
                Namespaces::Named(name) => vec![name.clone()],
                Namespaces::Labelled(selector) => {
                    view.select(Kind::Namespace, "", selector).iter().map(|it| it.meta().name.clone()).collect()
                }
            };
            for pod in namespaces.iter().flat_map(|namespace| view.select(Kind::Pod, namespace, &peer.pods)) {
                found.insert(pod.key(), self.members_of(&pod));
            }

            if namespaces.iter().any(|it| it == gateway::NAMESPACE) && peer.pods.matches(&gateway::labels()) {
                for pod in view.list(Kind::Node, "").iter().filter_map(|node| gateway::as_pod(node)) {
                    found.insert(pod.key(), self.members_of(&pod));
                }
            }
        }

        for (key, members) in found {
            self.set(&key, members, changed);
        }
    }
}

/// All groups.
#[derive(Default)]
pub(super) struct Groups {
    by_id: BTreeMap<u64, Group>,
    ids: BTreeMap<Query, u64>,
    /// The ids by [`Query::scope`].
    by_scope: HashMap<String, BTreeSet<u64>>,
    last_id: u64,
    /// For each group, the members that were added (`true`) or removed since [`Groups::take_changes`].
    changed: BTreeMap<u64, BTreeMap<u64, bool>>,
    removed: Vec<u64>,
    freed: BTreeSet<Ipv4Addr>,
}

impl Groups {
    /// The id of the group for a query. The group stays until [`Groups::release`].
    pub fn acquire(&mut self, query: Query, view: &dyn ClusterView) -> u64 {
        if let Some(id) = self.ids.get(&query)
            && let Some(group) = self.by_id.get_mut(id)
        {
            group.users += 1;
            return *id;
        }

        self.last_id += 1;
        let id = self.last_id;
        self.ids.insert(query.clone(), id);
        self.by_scope.entry(query.scope().to_owned()).or_default().insert(id);
        let ports = query.ports.iter().cloned().map(|(name, protocol)| Port { name, protocol, ..Port::default() });
        let ports = ports.collect();
        let mut group = Group { query, ports, users: 1, by_pod: HashMap::new(), counts: HashMap::new() };
        group.fill(view, self.changed.entry(id).or_default());
        self.by_id.insert(id, group);
        id
    }

    /// Drops one reference to a group. The id 0 means no group.
    pub fn release(&mut self, id: u64) {
        let Some(group) = self.by_id.get_mut(&id) else { return };
        group.users -= 1;
        if group.users > 0 {
            return;
        }

        let scope = group.query.scope();
        if self.by_scope.get_mut(scope).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
            self.by_scope.remove(scope);
        }

        self.ids.remove(&group.query);
        self.by_id.remove(&id);
        self.changed.remove(&id);
        self.removed.push(id);
    }

    pub fn refresh_pod(&mut self, key: &str, view: &dyn ClusterView) {
        self.refresh_member(key, view.get(Kind::Pod, key).as_deref(), view);
    }

    pub fn refresh_gateway(&mut self, node: &str, view: &dyn ClusterView) {
        let pod = view.get(Kind::Node, node).and_then(|node| gateway::as_pod(&node));
        self.refresh_member(&gateway::key(node), pod.as_ref(), view);
    }

    fn refresh_member(&mut self, key: &str, pod: Option<&Object>, view: &dyn ClusterView) {
        let namespace = key.split_once('/').map_or("", |(namespace, _)| namespace);
        let mut ids = [namespace, ""].into_iter().filter_map(|scope| self.by_scope.get(scope)).flatten().peekable();
        if ids.peek().is_none() {
            return;
        }

        let address = pod.and_then(|pod| pod.as_pod()).and_then(address_of);
        let home = view.get(Kind::Namespace, namespace);
        let home_labels = home.as_ref().map(|home| &home.meta().labels);
        for id in ids {
            let Some(group) = self.by_id.get_mut(id) else { continue };
            let selected = pod.filter(|pod| group.query.selects(namespace, home_labels, &pod.meta().labels));
            let new = selected.map(|pod| group.members_of(pod)).unwrap_or_default();
            let old = group.by_pod.get(key).map_or(&[][..], Vec::as_slice);
            if old != new {
                let old_address = old.first().map(|member| Member::unpack(*member).address);
                self.freed.extend(old_address.filter(|old| Some(*old) != address));
                group.set(key, new, self.changed.entry(*id).or_default());
            }
        }
    }

    pub fn refresh_namespace(&mut self, name: &str, view: &dyn ClusterView) {
        if self.by_scope.contains_key("") {
            for pod in view.list(Kind::Pod, name) {
                self.refresh_pod(&pod.key(), view);
            }
            if name == gateway::NAMESPACE {
                for node in view.list(Kind::Node, "") {
                    self.refresh_gateway(&node.meta().name, view);
                }
            }
        }
    }

    pub fn refresh_all(&mut self, view: &dyn ClusterView) {
        for (id, group) in &mut self.by_id {
            group.fill(view, self.changed.entry(*id).or_default());
        }
    }

    pub fn take_changes(&mut self) -> PolicyChanges {
        let changed = mem::take(&mut self.changed).into_iter().filter(|(_, members)| !members.is_empty());
        let groups = changed.map(|(id, members)| {
            let those = |has_come: bool| members.iter().filter(|it| *it.1 == has_come).map(|it| *it.0).collect();
            policy_changes::Group { id, added: those(true), removed: those(false) }
        });
        PolicyChanges {
            groups: groups.collect(),
            removed_groups: mem::take(&mut self.removed),
            freed_addresses: mem::take(&mut self.freed).into_iter().map(Ipv4Addr::to_bits).collect(),
            ..PolicyChanges::default()
        }
    }
}
