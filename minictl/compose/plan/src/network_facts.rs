//! The networks that a project [shares with others](minipod_proto::network_names): what its file says about them, and
//! what `minictl compose up` has found in the cluster.

use std::collections::{BTreeMap, BTreeSet};

use minipod_compose_file::ComposeProject;
use serde_json::Value;

use crate::{
    diagnostics::Diagnostics,
    networks::{self, extension::NetworkExtension},
};

/// What the cluster says about the project's networks.
#[derive(Debug, Clone, Default)]
pub struct NetworkFacts {
    /// The namespace that owns each external network without an `x-minipod.owner`, by the network's key in the file. A
    /// network without an owner is open to all namespaces.
    pub owners: BTreeMap<String, String>,
    /// The [names](ExternalNetwork::name) of the project's own networks that others have joined.
    pub joined_by_others: BTreeSet<String>,
}

/// A network with `external: true`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalNetwork {
    /// Its key in the file.
    pub key: String,
    /// The name that all projects use for it, as a DNS label.
    pub name: String,
    /// The namespace in its `x-minipod.owner`.
    pub owner: Option<String>,
}

/// The external networks of a valid project.
#[must_use]
pub fn external_networks(project: &ComposeProject) -> Vec<ExternalNetwork> {
    let mut all = Vec::new();
    for (key, network) in project.networks.iter().filter(|(_, network)| network.external) {
        let owner = NetworkExtension::read(key, network, &mut Diagnostics::default()).owner;
        all.push(ExternalNetwork { key: key.clone(), name: networks::shared_name(project, key), owner });
    }
    all
}

/// The name under which others know a network that has no `name`. `pod_label` is the key of its pods' label.
#[must_use]
pub fn default_name(namespace: &str, pod_label: &str) -> Option<String> {
    let key = pod_label.strip_prefix(minipod_proto::network_names::OWN_NETWORK_PREFIX)?;
    Some(crate::names::label_of(&[namespace, key]))
}

/// The name of the NetworkPolicy, in the owner's namespace, with which a member records itself.
#[must_use]
pub fn grant_name(network: &str, member: &str) -> String {
    // Neither name contains a dot, so no two pairs give the same result.
    format!("network-{network}.member-{member}")
}

/// The annotations and the spec of a NetworkPolicy that lets the namespaces `members` into a network. `pod_label` is the
/// key of the label that the owner's pods have.
#[must_use]
pub fn grant_fields(network: &str, pod_label: &str, members: &[String]) -> Value {
    networks::grant_fields(network, pod_label, members)
}
