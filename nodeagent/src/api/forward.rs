//! Chooses where the node forwards API requests from pods. Pods only have IPv4, but the agent may reach its API server
//! over IPv6.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;

use minipod_component_base::ip;
use minipod_identity::connect::is_own_name;
use minipod_proto::v1::ApiServers;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

/// Time limit for resolving a host name. It is short, because the agent handles no messages from the API server
/// meanwhile.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The network path from pods to an API server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ApiPath {
    /// The node has a route to the TLS port at `server`. `is_used_by_agent` is set if the agent's own connection uses
    /// that address too.
    Direct { server: SocketAddrV4, is_used_by_agent: bool },
    /// The node has no IPv4 route to the server, so traffic crosses the pod network to the node with one of these
    /// addresses.
    ThroughNode(Vec<SocketAddr>),
}

/// Finds the path to the first of the `running` servers, which the agent calls at the URL `server`. That URL is
/// preferred, because it is known to work. `node_ip` is this node's address.
pub(super) async fn find(server: &str, running: &ApiServers, node_ip: IpAddr) -> ApiPath {
    let advertised = running.addresses.first();
    if let Some(local) = own_server(advertised).await {
        return ApiPath::Direct { server: local, is_used_by_agent: false };
    }

    let second = advertised.and_then(|first| running.second_addresses.get(first));
    let names =
        server.strip_prefix("https://").into_iter().chain(advertised.into_iter().chain(second).map(String::as_str));
    let mut addresses = Vec::new();
    let mut of_url = Vec::new();

    for name in Vec::from_iter(names) {
        if let Ok(Ok(found)) = timeout(LOOKUP_TIMEOUT, lookup_host(name)).await {
            addresses.extend(found);
        }
        if server.strip_prefix("https://") == Some(name) && of_url.is_empty() {
            of_url.clone_from(&addresses);
        }
        if addresses.iter().any(|address| address.is_ipv4() && !address.ip().is_loopback() && has_route(address.ip())) {
            break;
        }
    }

    match choose(&addresses, has_route, ip::is_own) {
        // With 1:1 NAT, the node's address belongs to a router, which may not send packets back to this machine.
        Some(direct) if IpAddr::V4(*direct.ip()) == node_ip && !ip::is_own(node_ip) => {
            let local = SocketAddrV4::new(Ipv4Addr::LOCALHOST, direct.port());
            let is_here = matches!(timeout(LOOKUP_TIMEOUT, TcpStream::connect(local)).await, Ok(Ok(_)));
            ApiPath::Direct { server: if is_here { local } else { direct }, is_used_by_agent: false }
        }
        Some(direct) => ApiPath::Direct { server: direct, is_used_by_agent: of_url.contains(&direct.into()) },
        None => {
            // This server's machine may not be a node, while another server's is.
            addresses.extend(running.addresses.iter().filter_map(|other| other.parse::<SocketAddr>().ok()));
            ApiPath::ThroughNode(addresses)
        }
    }
}

/// The loopback address of the server `HOST:PORT`, if it has this machine's DNS name and listens there. The name may
/// lead to a router that does not send packets back to this machine.
async fn own_server(advertised: Option<&String>) -> Option<SocketAddrV4> {
    let (_, port) = advertised?.rsplit_once(':').filter(|(host, _)| is_own_name(host))?;
    let local = SocketAddrV4::new(Ipv4Addr::LOCALHOST, port.parse().ok()?);
    timeout(LOOKUP_TIMEOUT, TcpStream::connect(local)).await.ok()?.ok().map(|_| local)
}

fn has_route(address: IpAddr) -> bool {
    ip::address_towards(address).is_some()
}

/// The first IPv4 address of a server that has a route. A server on this machine without such an address is reached at
/// loopback, because its port accepts both IP families.
fn choose(
    addresses: &[SocketAddr],
    has_route: impl Fn(IpAddr) -> bool,
    is_own: impl Fn(IpAddr) -> bool,
) -> Option<SocketAddrV4> {
    let of_ipv4 = addresses.iter().filter_map(|address| match address {
        SocketAddr::V4(address) if has_route((*address.ip()).into()) => Some(*address),
        _ => None,
    });
    of_ipv4.min_by_key(|address| address.ip().is_loopback()).or_else(|| {
        let own = addresses.iter().find(|address| is_own(address.ip()))?;
        Some(SocketAddrV4::new(Ipv4Addr::LOCALHOST, own.port()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_get_an_ipv4_address_with_a_route() {
        let has_route = |address: IpAddr| address.to_string() != "192.0.2.9";
        let is_own = |address: IpAddr| address.to_string() == "2001:db8::5";
        for (addresses, want) in [
            ("127.0.0.1:1 [2001:db8::1]:2 192.0.2.1:3 192.0.2.2:4", "192.0.2.1:3"),
            ("127.0.0.2:1 192.0.2.9:2", "127.0.0.2:1"),
            ("[2001:db8::5]:1", "127.0.0.1:1"),
            ("[2001:db8::1]:1 192.0.2.9:2", ""),
        ] {
            let parsed: Vec<SocketAddr> = addresses.split(' ').map(|word| word.parse().expect("an address")).collect();
            assert_eq!(choose(&parsed, has_route, is_own), want.parse().ok(), "{addresses}");
        }
    }
}
