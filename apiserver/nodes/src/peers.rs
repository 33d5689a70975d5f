//! Validates what a node reports in `status.network`, adds the fields that only the API server knows, and describes the
//! node as a WireGuard peer for the others.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_component_base::ip;
use minipod_proto::{
    Resource, base64,
    encryption::{MAX_ADDRESSES, MAX_PATHS, is_relay},
    names,
    problem::Problem,
    publishing::MAX_MACHINE_ADDRESSES,
    v1::{Node, NodeNetwork, NodeStatus, WireGuardPeer},
};

use crate::{RouteTable, control_plane};

/// The advice appended to every message about two nodes that share a key.
pub(crate) const SHARED_KEY_REMEDY: &str = "delete the node that does not exist any more, or remove the file \
     wireguard.key from the data directory of one agent and restart that agent";
/// Maximum length of a string that a node reports, in bytes.
const MAX_TEXT_BYTES: usize = 4_096;

/// Validates the network status that node `name` reports. `stored` is its last valid one. `table` has the other nodes'
/// keys, unless encryption is off.
///
/// # Errors
/// Lists all invalid fields, or the node that already has the key.
pub(crate) fn check(
    name: &str,
    claimed: &NodeNetwork,
    stored: Option<&NodeNetwork>,
    table: Option<&RouteTable>,
) -> Result<(), ApiError> {
    ApiError::unless_valid(problems(claimed))?;
    let Some(owner) = owner_of_key(name, claimed, stored, table) else { return Ok(()) };

    let message = format!("status.network.publicKey: node {owner} has this key already: {SHARED_KEY_REMEDY}");
    Err(ApiError::Precondition(message))
}

/// The other node that has the key which node `name` reports. The parameters are those of [`check`].
pub(crate) fn owner_of_key<'a>(
    name: &str,
    claimed: &NodeNetwork,
    stored: Option<&NodeNetwork>,
    table: Option<&'a RouteTable>,
) -> Option<&'a str> {
    // A node must not lose its own key because another node has copied that key.
    let is_new = stored.is_none_or(|stored| stored.public_key != claimed.public_key);
    if is_new { table?.other_owner(&claimed.public_key, name) } else { None }
}

fn problems(network: &NodeNetwork) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut refuse = |field: &str, value: &str, wanted: &str| {
        problems.push(Problem::found(format!("status.network.{field}"), value, wanted));
    };

    // An agent that cannot save its key reports an empty one, along with the error.
    if !network.public_key.is_empty() && !is_key(&network.public_key) {
        refuse("publicKey", &network.public_key, "want 32 bytes in base64 that are not all zero");
    }
    if !(1..=65_535).contains(&network.port) {
        refuse("port", &network.port.to_string(), "want a port from 1 to 65535");
    }

    for (field, count, limit) in [
        ("addresses", network.addresses.len(), MAX_ADDRESSES),
        ("machineAddresses", network.machine_addresses.len(), MAX_MACHINE_ADDRESSES),
        ("paths", network.paths.len(), MAX_PATHS),
    ] {
        if count > limit {
            refuse(field, &count.to_string(), &format!("want at most {limit} entries"));
        }
    }

    for address in network.addresses.iter().take(MAX_ADDRESSES).filter(|address| for_others(address).is_none()) {
        refuse("addresses", address, "want an IP address that other machines can call");
    }

    if let Some(address) = network.machine_addresses.iter().find(|address| address.parse::<IpAddr>().is_err()) {
        refuse("machineAddresses", address, "want an IP address");
    }
    if names::label_value(&network.detected_site).is_err() {
        refuse("detectedSite", &network.detected_site, "want a label value");
    }

    let relays = network.paths.iter().map(|path| &path.relay).filter(|relay| !relay.is_empty());
    let mut names = network.paths.iter().map(|path| &path.node).chain(relays);
    if let Some(name) = names.find(|name| keys::check_name("", name).is_err()) {
        refuse("paths", name, "want the name of a node");
    }

    for (field, text) in [
        ("problem", &network.problem),
        ("implementation", &network.implementation),
        ("ipv6Problem", &network.ipv6_problem),
    ] {
        if text.len() > MAX_TEXT_BYTES {
            refuse(field, text, &format!("want at most {MAX_TEXT_BYTES} bytes"));
        }
    }
    problems
}

/// Accepts only the canonical encoding, so that equal keys are equal strings.
fn is_key(text: &str) -> bool {
    base64::decode(text).is_some_and(|key| key.len() == 32 && key != [0; 32] && base64::encode(&key) == text)
}

fn for_others(address: &str) -> Option<IpAddr> {
    Some(address.parse::<IpAddr>().ok()?.to_canonical()).filter(|address| ip::is_routable(*address))
}

/// Fills in the server-owned fields of a node that registers from the address `source`. `stored` is the stored node.
pub(crate) fn record_registration(
    submitted: &mut Node,
    stored: Option<&Node>,
    source: Option<IpAddr>,
    servers: &[String],
) {
    let is_local = source.is_some_and(ip::routes_to_this_host);
    let has_api_server = stored.and_then(Node::network).is_some_and(|network| network.has_api_server)
        || (is_local && control_plane::names_this_machine(submitted, servers));
    let registered_from = source.map(|source| source.to_string()).unwrap_or_default();
    // A connection from this machine may have come through a proxy, so its address says nothing about the node.
    let seen_address = match stored.and_then(Node::network) {
        _ if !is_local => registered_from.clone(),
        // The API server keeps the address of its DNS name there.
        Some(network) if has_api_server && servers.first().is_some_and(|own| control_plane::has_own_name(own)) => {
            network.seen_address.clone()
        }
        _ => String::new(),
    };
    let detected_site = stored.and_then(Node::network).map(|network| network.detected_site.clone()).unwrap_or_default();
    let server_fields =
        NodeNetwork { seen_address, registered_from, has_api_server, detected_site, ..NodeNetwork::default() };
    add_server_fields(submitted.status_mut(), &server_fields);
}

/// The status that an agent reports, with the server-owned fields of the stored node. An invalid `status.network` keeps
/// its stored value, so that the rest of the status is still written. Only a registration can add that field, because
/// it determines the server-owned values.
pub(crate) fn after_report(mut reported: NodeStatus, stored: &Node, table: Option<&RouteTable>) -> NodeStatus {
    if let (Some(claimed), Some(server_fields)) = (reported.network.as_deref(), stored.network()) {
        match check(stored.name(), claimed, Some(server_fields), table) {
            Ok(()) => {
                add_server_fields(&mut reported, server_fields);
                return reported;
            }
            Err(error) => tracing::warn!(node = stored.name(), %error, "a part of a node's report is refused"),
        }
    }

    NodeStatus { network: stored.status().network.clone(), ..reported }
}

/// Copies the server-owned fields, overwriting whatever the agent reported there.
fn add_server_fields(status: &mut NodeStatus, server_fields: &NodeNetwork) {
    let Some(network) = status.network.as_deref_mut() else { return };
    network.registered_from.clone_from(&server_fields.registered_from);
    network.has_api_server = server_fields.has_api_server;
    // An agent that has just started may not have heard from its router yet.
    if network.detected_site.is_empty() {
        network.detected_site.clone_from(&server_fields.detected_site);
    }

    let is_own = network.addresses.iter().any(|own| is_same_machine(own, &server_fields.seen_address));
    network.seen_address = if is_own { String::new() } else { server_fields.seen_address.clone() };
    // A node that reports its router's address declares that the router forwards packets to it, as with 1:1 NAT.
    let is_named = status.addresses.iter().any(|named| named.address == network.seen_address);
    network.is_behind_nat |= !network.seen_address.is_empty() && !is_named;
}

/// A machine connects from a temporary IPv6 address (RFC 8981), and reports the stable one of the same /64.
fn is_same_machine(own: &str, seen: &str) -> bool {
    let prefix = |address: &str| address.parse::<Ipv6Addr>().ok().map(|address| address.to_bits() >> 64);
    own == seen || prefix(own).is_some_and(|own| Some(own) == prefix(seen))
}

/// The node as a peer of the others; `None` if it has no key.
#[must_use]
pub fn peer(node: &Node) -> Option<WireGuardPeer> {
    let network = node.network().filter(|network| !network.public_key.is_empty())?;
    let port = u16::try_from(network.port).ok()?;
    let own = network.addresses.iter().map(String::as_str);

    // An InternalIP that is not one of the machine's own addresses was configured by an operator, so it comes first.
    let translated = node.address("InternalIP").filter(|named| own.clone().all(|address| address != *named));
    let mut endpoints = Vec::new();
    for address in translated.into_iter().chain([network.seen_address.as_str()]).chain(own).filter_map(for_others) {
        let endpoint = SocketAddr::new(address, port).to_string();
        if !endpoints.contains(&endpoint) {
            endpoints.push(endpoint);
        }
    }

    let ipv6_addresses = network.machine_addresses.iter().filter(|address| address.parse::<Ipv6Addr>().is_ok());
    Some(WireGuardPeer {
        ipv6_addresses: ipv6_addresses.cloned().collect(),
        public_key: network.public_key.clone(),
        endpoints,
        is_relay: is_relay(node),
        is_behind_nat: network.is_behind_nat,
    })
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{NodeAddress, NodePath};

    use super::*;

    fn network(own: &str) -> NodeNetwork {
        let addresses = own.split_whitespace().map(str::to_owned).collect();
        NodeNetwork { public_key: base64::encode(&[7; 32]), port: 7657, addresses, ..NodeNetwork::default() }
    }

    fn node(named: &str, network: NodeNetwork) -> Node {
        let mut node = Node::default();
        node.status_mut().addresses = vec![NodeAddress { r#type: "InternalIP".into(), address: named.into() }];
        node.status_mut().network = Some(Box::new(network));
        node
    }

    #[test]
    fn the_source_of_a_registration_shows_nat() {
        // Columns: InternalIP, the machine's addresses, the source address, the expected endpoint hosts, and whether
        // NAT is detected.
        for (named, own, source, hosts, is_behind_nat) in [
            ("203.0.113.1", "203.0.113.1", "203.0.113.1", "203.0.113.1", false),
            ("2001:db8::1", "2001:db8::1", "2001:db8::7:7:7:7", "[2001:db8::1]", false),
            ("fd00::1", "fd00::1", "2001:db8::9", "[2001:db8::9] [fd00::1]", true),
            ("203.0.113.1", "203.0.113.1 2001:db8::1", "2001:db8::1", "203.0.113.1 [2001:db8::1]", false),
            ("10.0.0.5", "10.0.0.5", "203.0.113.9", "203.0.113.9 10.0.0.5", true),
            ("203.0.113.9", "10.0.0.5", "203.0.113.9", "203.0.113.9 10.0.0.5", false),
            ("10.0.0.5", "10.0.0.5", "127.0.0.1", "10.0.0.5", false),
            ("127.0.0.1", "", "127.0.0.1", "", false),
        ] {
            let mut node = node(named, network(own));
            let reported = node.status().clone();
            record_registration(&mut node, None, source.parse().ok(), &[]);
            let peer = peer(&node).expect("a peer");
            let endpoints: Vec<String> = hosts.split_whitespace().map(|host| format!("{host}:7657")).collect();
            assert_eq!((peer.endpoints, peer.is_behind_nat), (endpoints, is_behind_nat), "{named} from {source}");
            assert_eq!(&after_report(reported, &node, None), node.status(), "{named} from {source}");
        }
    }

    #[test]
    fn a_node_keeps_its_site_until_it_detects_another() {
        let at = |site: &str| node("192.168.1.5", NodeNetwork { detected_site: site.to_owned(), ..network("") });
        let stored = at("lan-1");
        for (reported, want) in [("", "lan-1"), ("lan-2", "lan-2")] {
            let mut registered = at(reported);
            record_registration(&mut registered, Some(&stored), None, &[]);
            let later = after_report(at(reported).status().clone(), &stored, None);
            for status in [registered.status(), &later] {
                assert_eq!(status.network.as_ref().expect("a network").detected_site, want);
            }
        }
    }

    #[test]
    fn a_node_cannot_write_the_fields_of_the_api_server() {
        let server = "203.0.113.1".to_owned();
        let claimed =
            NodeNetwork { has_api_server: true, registered_from: server.clone(), seen_address: server, ..network("") };
        let mut node = node("203.0.113.1", claimed);
        let reported = node.status().clone();
        record_registration(&mut node, None, "203.0.113.2".parse().ok(), &["203.0.113.1:6443".to_owned()]);
        let stored = node.network().expect("kept");
        assert!(!stored.has_api_server && stored.registered_from == "203.0.113.2", "{stored:?}");
        assert_eq!(&after_report(reported, &node, None), node.status());
    }

    #[test]
    fn invalid_claims_are_named_and_not_stored() {
        let valid = || network("203.0.113.1");
        let with_key = |public_key: String| NodeNetwork { public_key, ..valid() };
        let path = |node: &str| NodePath { node: node.into(), ..NodePath::default() };
        assert!(problems(&with_key(String::new())).is_empty());

        for (claimed, field) in [
            (with_key(base64::encode(&[7; 31])), "publicKey"),
            (with_key(base64::encode(&[0; 32])), "publicKey"),
            (with_key(valid().public_key + "\n"), "publicKey"),
            (NodeNetwork { port: 0, ..valid() }, "port"),
            (NodeNetwork { port: 65_536, ..valid() }, "port"),
            (network("10.0.0.1 10.0.0.2 10.0.0.3 10.0.0.4 10.0.0.5"), "addresses"),
            (network("::ffff:127.0.0.1"), "addresses"),
            (network("example.com"), "addresses"),
            (NodeNetwork { paths: vec![path("a"); MAX_PATHS + 1], ..valid() }, "paths"),
            (NodeNetwork { paths: vec![path("a\u{1b}")], ..valid() }, "paths"),
            (NodeNetwork { problem: "x".repeat(MAX_TEXT_BYTES + 1), ..valid() }, "problem"),
        ] {
            let fields: Vec<String> = problems(&claimed).into_iter().map(|problem| problem.path).collect();
            assert_eq!(fields, [format!("status.network.{field}")], "{claimed:?}");
            let stored = node("203.0.113.1", valid());
            let reported = node("203.0.113.1", claimed).status().clone();
            assert_eq!(&after_report(reported, &stored, None), stored.status());
        }
    }
}
