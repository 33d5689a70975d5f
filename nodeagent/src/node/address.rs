//! Finds this node's IP address, the one at which other nodes reach it.

use std::net::IpAddr;

/// An address that is reserved for documentation (RFC 5737). The agent sends no packet to it. The agent only looks up
/// the route to this address, which is the default route.
const DEFAULT_ROUTE_TARGET: &str = "192.0.2.1:9";

/// The node's address: the source address of packets from this machine to `server`.
///
/// Other nodes cannot use that address if it is a loopback address (the server is on this machine) or an IPv6 address
/// (the pod network needs IPv4). The function then returns the source address of the default route, if there is one.
///
/// # Errors
/// When the server's name cannot be resolved, or there is no route.
pub fn address_towards(server: &str) -> std::io::Result<IpAddr> {
    let target = server.split_once("://").map_or(server, |(_, rest)| rest).trim_end_matches('/');
    match source_towards(target) {
        Ok(address) if address.is_loopback() => Ok(source_towards(DEFAULT_ROUTE_TARGET).unwrap_or(address)),
        Err(error) if error.raw_os_error() == Some(libc::EAFNOSUPPORT) => source_towards(DEFAULT_ROUTE_TARGET),
        found => found,
    }
}

/// Whether this machine has the address, and other nodes can use it.
#[must_use]
pub fn is_for_others(address: IpAddr) -> bool {
    !address.is_loopback() && std::net::UdpSocket::bind((address, 0)).is_ok()
}

/// Returns the source address that IPv4 packets to `target` would have. The kernel sends no packet for this.
fn source_towards(target: &str) -> std::io::Result<IpAddr> {
    let socket = std::net::UdpSocket::bind("0.0.0.0:0")?;
    socket.connect(target)?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_beside_its_server_has_an_address_for_others() {
        let default_source = source_towards(DEFAULT_ROUTE_TARGET).unwrap_or(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST));
        assert_eq!(address_towards("http://127.0.0.1:7650").expect("an address"), default_source);
        assert_eq!(address_towards("http://[2001:db8::1]:7650").ok(), source_towards(DEFAULT_ROUTE_TARGET).ok());
        assert_eq!(is_for_others(default_source), !default_source.is_loopback());
        // An address of TEST-NET-1, which no machine has.
        assert!(!is_for_others("192.0.2.1".parse().expect("an address")));
    }
}
