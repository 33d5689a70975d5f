//! Decides which pods are on a [shared network](minipod_proto::network_names) of Compose projects.
//!
//! Both sides record their consent in NetworkPolicies of their own namespace, so whoever can write in only one of the
//! two namespaces gains nothing. A network is identified by its owner's namespace, so nobody else can claim it.

use std::collections::BTreeSet;

use minipod_api_types::NetworkPolicy;
use minipod_proto::{
    Kind,
    network_names::{JOINS_NETWORK, SHARED_WITH, SHARES_NETWORK},
    v1::ObjectMeta,
};

use crate::{ClusterView, SharedObject};

/// Identifies a shared network.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NetworkId {
    /// The namespace that owns it.
    pub owner: String,
    name: String,
}

impl NetworkId {
    /// The network that a NetworkPolicy shares or joins.
    #[must_use]
    pub fn of(policy: &ObjectMeta) -> Option<NetworkId> {
        Self::shared_by(policy).or_else(|| Self::joined_by(policy))
    }

    fn shared_by(policy: &ObjectMeta) -> Option<NetworkId> {
        let name = policy.annotations.get(SHARES_NETWORK)?;
        Some(NetworkId { owner: policy.namespace.clone(), name: name.clone() })
    }

    /// The network that a NetworkPolicy asks to join.
    #[must_use]
    pub fn joined_by(policy: &ObjectMeta) -> Option<NetworkId> {
        let (owner, name) = policy.annotations.get(JOINS_NETWORK)?.split_once('/')?;
        // An empty namespace would stand for all namespaces.
        (!owner.is_empty()).then(|| NetworkId { owner: owner.to_owned(), name: name.to_owned() })
    }
}

/// The pods of a namespace that have a label.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NetworkPods {
    /// Their namespace.
    pub namespace: String,
    /// The label's key.
    pub key: String,
    /// The label's value.
    pub value: String,
}

impl NetworkPods {
    /// The pods that a NetworkPolicy selects, if it does so by a single label.
    #[must_use]
    pub fn selected_by(policy: &SharedObject) -> Option<NetworkPods> {
        let selector = &policy.content::<NetworkPolicy>()?.spec.pod_selector;
        let (key, value) = selector.match_labels.first_key_value()?;
        let is_single = selector.match_labels.len() == 1 && selector.match_expressions.is_empty();

        let namespace = policy.meta().namespace.clone();
        is_single.then(|| NetworkPods { namespace, key: key.clone(), value: value.clone() })
    }

    /// The label as `KEY=VALUE`.
    #[must_use]
    pub fn label(&self) -> String {
        format!("{}={}", self.key, self.value)
    }
}

/// The namespaces that a NetworkPolicy of a network's owner admits.
pub fn admitted_namespaces(policy: &ObjectMeta) -> impl Iterator<Item = &str> {
    let list = policy.annotations.get(SHARED_WITH).map_or("", String::as_str);
    list.split(',').map(str::trim).filter(|namespace| !namespace.is_empty())
}

/// The pods of a network's owner and of its members.
#[must_use]
pub fn pods_of(view: &dyn ClusterView, network: &NetworkId) -> BTreeSet<NetworkPods> {
    let mut grants = view.list(Kind::NetworkPolicy, &network.owner);
    grants.retain(|policy| NetworkId::shared_by(policy.meta()).as_ref() == Some(network));
    let admitted: BTreeSet<&str> = grants.iter().flat_map(|grant| admitted_namespaces(grant.meta())).collect();

    let mut pods: BTreeSet<NetworkPods> = grants.iter().filter_map(NetworkPods::selected_by).collect();
    for namespace in admitted {
        let mut requests = view.list(Kind::NetworkPolicy, namespace);
        requests.retain(|policy| NetworkId::joined_by(policy.meta()).as_ref() == Some(network));
        pods.extend(requests.iter().filter_map(NetworkPods::selected_by));
    }
    pods
}

/// The network that a NetworkPolicy shares or joins, if the policy's own pods are really on it.
#[must_use]
pub fn network_of(view: &dyn ClusterView, policy: &SharedObject) -> Option<SharedNetwork> {
    let id = NetworkId::of(policy.meta())?;
    let own = NetworkPods::selected_by(policy)?;
    let all = pods_of(view, &id);
    all.contains(&own).then_some(SharedNetwork { id, own, all })
}

/// A shared network, as one of its namespaces sees it.
#[derive(Debug)]
pub struct SharedNetwork {
    /// The network.
    pub id: NetworkId,
    /// This namespace's pods on it.
    pub own: NetworkPods,
    /// All pods on it.
    pub all: BTreeSet<NetworkPods>,
}
