//! The inputs of an assessment that no API object has.

use std::{collections::BTreeMap, net::IpAddr};

use minipod_api_types::SharedObject;
use minipod_proto::{Resource, v1::Node};

/// What an API server knows besides the cluster's objects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecoveryFacts {
    /// Where the objects are.
    pub datastore: Datastore,
    /// Why a backup repository could not be read just now, by destination and namespace. The message names the
    /// destination. The empty namespace is the cluster's repository.
    pub unreadable: BTreeMap<(String, String), String>,
    /// Who will run the suggested commands.
    pub audience: Audience,
}

/// Whether the datastore survives the loss of a machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Datastore {
    /// Several members have the data. The names may be left out.
    Replicated(Vec<String>),
    /// Only one member has the data.
    Single {
        /// The node on the member's machine, if it runs one.
        node: Option<String>,
    },
}

/// A datastore of which nothing is known yet causes no alert.
impl Default for Datastore {
    fn default() -> Datastore {
        Datastore::Replicated(Vec::new())
    }
}

/// The permissions that suggested commands may assume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Audience {
    /// May back up the whole cluster.
    #[default]
    Administrator,
    /// May back up only namespaces.
    Team,
}

/// The node on the machine with this boot id. Nodes in containers share their host's boot id, so among several, only
/// one with an address of the caller counts.
pub fn node_of_machine(candidates: &[SharedObject], boot_id: &str, own_addresses: &[IpAddr]) -> Option<String> {
    let mut nodes: Vec<&Node> = candidates.iter().filter_map(|object| object.as_node()).collect();
    nodes.retain(|node| node.status().node_info.as_ref().is_some_and(|info| info.boot_id == boot_id));

    if nodes.len() > 1 {
        nodes.retain(|node| has_address(node, own_addresses));
    }

    nodes.first().map(|node| node.name().to_owned())
}

fn has_address(node: &Node, addresses: &[IpAddr]) -> bool {
    let own = node.address("InternalIP").and_then(|address| address.parse().ok());

    own.is_some_and(|own| addresses.contains(&own))
}
