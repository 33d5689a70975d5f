//! Follows the address of this API server's DNS name (`--advertise`), which changes with a home's public address.
//!
//! The node on this machine registers at loopback, so nothing else reveals its public address. Nodes that are behind
//! NAT themselves need that address to reach its WireGuard port.

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use minipod_apiserver_nodes::control_plane;
use minipod_apiserver_runtime::{Controller, retry::caught_up};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_tunnels::sessions::SessionLocation;
use minipod_apiserver_write::registry::UpdateDecision;
use minipod_component_base::ip;
use minipod_proto::{
    Kind,
    v1::{Node, Object},
};
use tokio::{net::lookup_host, time::timeout};

use super::api_endpoints::ApiEndpointController;

/// The interval between two lookups. Dynamic DNS records usually live for a minute.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(15);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs forever if the name is that of this machine, and otherwise returns at once.
pub(crate) async fn run(endpoints: ApiEndpointController) {
    let own = endpoints.sessions.identity().secure.clone();
    if !control_plane::has_own_name(&own) {
        return;
    }

    caught_up(&endpoints.chain.registry).await;
    let mut published = BTreeSet::new();
    loop {
        // A name that does not resolve keeps its addresses.
        if let Ok(Ok(found)) = timeout(LOOKUP_TIMEOUT, lookup_host(own.as_str())).await {
            let addresses: BTreeSet<IpAddr> = found.map(|address| address.ip()).collect();
            if addresses != published && endpoints.reconcile(&(), None).await.is_ok() {
                published.clone_from(&addresses);
            }
            if let Err(error) = update_own_node(&endpoints, &addresses).await {
                tracing::debug!(%error, "the node of this machine does not have its public address yet");
            }
        }
        tokio::time::sleep(LOOKUP_INTERVAL).await;
    }
}

async fn update_own_node(endpoints: &ApiEndpointController, addresses: &BTreeSet<IpAddr>) -> Result<(), ApiError> {
    let registry = &endpoints.chain.registry;
    let updated = |object: &Object| with_public_address(object.as_node()?, addresses, ip::routes_to_this_host);

    for entry in registry.cache.all(Kind::Node) {
        let is_outdated = updated(&entry.object.peek()).is_some();
        if is_outdated && endpoints.sessions.locate(&entry.key) == SessionLocation::Here {
            let decide = |stored: &Object| Ok(updated(stored).map_or(UpdateDecision::Keep, UpdateDecision::put));
            registry.modify_without_admission(Kind::Node, &entry.key, decide).await?;
        }
    }
    Ok(())
}

/// The node with the name's IPv4 address as its `seenAddress`. `None` if it has that already, or is on another machine.
/// A name with several such addresses stands for several machines, and says nothing about this one.
fn with_public_address(node: &Node, addresses: &BTreeSet<IpAddr>, is_own: impl Fn(IpAddr) -> bool) -> Option<Node> {
    let network = node.network().filter(|network| network.has_api_server)?;
    if !network.registered_from.parse().is_ok_and(&is_own) {
        return None;
    }

    let of_ipv4 = Vec::from_iter(addresses.iter().copied().filter(IpAddr::is_ipv4));
    let seen_address = match of_ipv4[..] {
        [address] if ip::is_routable(address) && !is_own(address) => address.to_string(),
        _ => String::new(),
    };
    if network.seen_address == seen_address {
        return None;
    }

    let mut node = node.clone();
    node.status_mut().network.as_mut()?.seen_address = seen_address;
    Some(node)
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::NodeNetwork;

    use super::*;

    #[test]
    fn only_the_node_of_this_machine_gets_the_address_of_its_router() {
        let is_own = |address: IpAddr| address.is_loopback() || address.to_string() == "192.168.1.5";

        for (registered_from, has_api_server, resolved, want) in [
            ("127.0.0.1", true, "203.0.113.2 2001:db8::5", Some("203.0.113.2")),
            ("127.0.0.1", true, "203.0.113.1", None),
            ("127.0.0.1", true, "192.168.1.5", Some("")),
            ("127.0.0.1", true, "203.0.113.2 203.0.113.3", Some("")),
            ("127.0.0.1", false, "203.0.113.2", None),
            ("198.51.100.1", true, "203.0.113.2", None),
        ] {
            let network = NodeNetwork {
                registered_from: registered_from.into(),
                has_api_server,
                seen_address: "203.0.113.1".into(),
                ..NodeNetwork::default()
            };
            let mut node = Node::default();
            node.status_mut().network = Some(Box::new(network));
            let addresses = resolved.split(' ').map(|text| text.parse().expect(text)).collect();

            let updated = with_public_address(&node, &addresses, is_own);

            let seen = updated.as_ref().and_then(Node::network).map(|network| network.seen_address.as_str());
            assert_eq!(seen, want, "{registered_from} {has_api_server} {resolved}");
        }
    }
}
