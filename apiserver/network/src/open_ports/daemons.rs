//! The ports on which minipod's own daemons listen for other machines.

use std::net::IpAddr;

use minipod_proto::v1::{EncryptionStage, Node};
use minipod_store::members::host_and_port;

use super::opening::{Addresses, Opening, Via};

const AGENT: &str = "minipod-nodeagent";
pub(super) const API_SERVER: &str = "minipod-apiserver";
/// The default of the agent's `--tunnel-port`. A node does not report that flag.
const VXLAN_PORT: u32 = 7659;
/// The port on which nodes elect the owners of virtual IPs.
const ELECTION_PORT: u32 = 7658;
/// Replaces the source ranges of a port that accepts only the addresses of the cluster's nodes.
const ONLY_NODES: &str = "nodes";

/// The ports of a node's daemons. `has_peers` says whether the cluster has other nodes.
pub(super) fn of_node(node: &Node, has_peers: bool) -> Vec<Opening> {
    let status = node.status();
    let mut openings = Vec::new();

    for port in status.gateway.iter().flat_map(|gateway| &gateway.ports) {
        openings.push(Opening::of_daemon("minipod-gateway", Via::Gateway, Addresses::All, "TCP", port.unsigned_abs()));
    }

    if let Some(network) = node.network().filter(|network| !network.implementation.is_empty()) {
        openings.push(Opening::of_daemon(AGENT, Via::WireGuard, Addresses::All, "UDP", network.port.unsigned_abs()));
    }

    if has_peers && node.encryption_stage() != EncryptionStage::On {
        let tunnel = Opening::of_daemon(AGENT, Via::Vxlan, Addresses::AllIpv4, "UDP", VXLAN_PORT);
        openings.push(Opening { source_ranges: Some(vec![ONLY_NODES.to_owned()]), ..tunnel });
    }

    if status.moving_addresses.is_some() {
        openings.push(Opening::of_daemon("minipod-address", Via::Election, Addresses::AllIpv4, "UDP", ELECTION_PORT));
    }

    let kubelet = status.daemon_endpoints.as_ref().and_then(|endpoints| endpoints.kubelet_endpoint.as_ref());
    if let Some(endpoint) = kubelet.filter(|endpoint| endpoint.port > 0) {
        openings.push(Opening::of_daemon(AGENT, Via::Kubelet, Addresses::AllIpv4, "TCP", endpoint.port.unsigned_abs()));
    }

    openings
}

/// What an API server announces about itself. The fields mean the same as in its summary.
#[derive(Debug, Default)]
pub(super) struct ServerAddresses {
    pub address: String,
    pub secure: String,
    pub second: String,
    pub relay: String,
}

/// A port of an API server, or of its datastore member.
pub(super) struct ServerPort {
    /// The advertised IP address or DNS name.
    pub host: String,
    pub opening: Opening,
}

impl ServerPort {
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }
}

/// The ports of API servers. `peer_urls` are the open addresses of datastore members that have joined with a token.
///
/// A server does not announce the address that it binds. By default, that is every address of its machine.
pub(super) fn of_servers(servers: &[ServerAddresses], peer_urls: &[String]) -> Vec<ServerPort> {
    let mut urls = Vec::new();
    for server in servers {
        urls.push((Via::Api, format!("https://{}", server.secure)));
        urls.push((Via::Api, format!("https://{}", server.second)));

        // Relayed requests arrive at the TLS port, at an open plaintext port, or at the port of a static member list.
        let is_api = [&server.secure, &server.address].iter().any(|api| server.relay.ends_with(&format!("//{api}")));
        urls.push((if is_api { Via::Api } else { Via::Datastore }, server.relay.clone()));
    }
    urls.extend(peer_urls.iter().map(|url| (Via::Datastore, url.clone())));

    let mut ports = Vec::new();
    for (via, url) in urls {
        let Some((host, port)) = host_and_port(&url) else { continue };
        let is_dual_stack = servers.iter().any(|server| !server.second.is_empty() && has_host(&server.secure, host));
        let addresses = match host.parse::<IpAddr>() {
            Ok(address) if address.is_loopback() => Addresses::One(address),
            Ok(IpAddr::V4(_)) if !is_dual_stack => Addresses::AllIpv4,
            _ => Addresses::All,
        };

        let opening = Opening::of_daemon(API_SERVER, via, addresses, "TCP", port.into());
        ports.push(ServerPort { host: host.to_owned(), opening });
    }
    ports
}

fn has_host(address: &str, host: &str) -> bool {
    address.rsplit_once(':').is_some_and(|(own, _)| own == host)
}
