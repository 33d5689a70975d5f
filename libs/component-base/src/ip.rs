//! Finds this machine's IP addresses, and opens dual-stack (IPv4 and IPv6) listeners.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::{TcpListener, TcpSocket};

/// Addresses that are reserved for documentation (RFC 5737, RFC 3849), so only a default route leads to them.
const BEYOND_DEFAULT_ROUTES: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0xffff, 0, 0, 0, 1))];
/// The kernel's list of IPv6 addresses.
const IPV6_ADDRESSES: &str = "/proc/net/if_inet6";
/// Flags in that list (`linux/if_addr.h`).
const TEMPORARY: u32 = 0x01;
const DEPRECATED: u32 = 0x20;
/// The listen backlog. All nodes connect while an API server starts, and a node that finds the queue full loses
/// seconds. The kernel's `net.core.somaxconn` may lower the number.
const BACKLOG: u32 = 8_192;

/// The wildcard address for [`listen`]: `::`, or `0.0.0.0` if the kernel has no IPv6.
#[must_use]
pub fn any_address() -> IpAddr {
    if is_own(Ipv6Addr::UNSPECIFIED.into()) { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

/// Listens on an address. With `takes_both_families`, `::` accepts IPv4 too, whatever `net.ipv6.bindv6only` says. The
/// address of an IPv4 client then has the form `::ffff:A.B.C.D`, which [`IpAddr::to_canonical`] undoes.
///
/// # Errors
/// When the port is in use, or the machine lacks the address.
pub fn listen(address: SocketAddr, takes_both_families: bool) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if address.is_ipv6() && takes_both_families {
        setsockopt(&socket, sockopt::Ipv6V6Only, &false)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Whether this machine has the address.
#[must_use]
pub fn is_own(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

/// Whether packets for the address stay on this machine. Unlike [`is_own`], this ignores `ip_nonlocal_bind`.
#[must_use]
pub fn routes_to_this_host(address: IpAddr) -> bool {
    address.is_loopback() || address_towards(address) == Some(address)
}

/// Whether other machines can connect to an address of this kind.
#[must_use]
pub fn is_routable(address: IpAddr) -> bool {
    !address.is_loopback() && !address.is_unspecified() && !address.is_multicast()
}

/// The addresses of this machine's interfaces, without loopback addresses.
#[must_use]
pub fn interface_addresses() -> Vec<IpAddr> {
    let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let mut addresses = Vec::new();

    for address in interfaces.filter_map(|interface| interface.address) {
        addresses.extend(address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip())));

        // Each pod's interface has a link-local address, which says nothing about the machine.
        if let Some(address) = address.as_sockaddr_in6().filter(|address| !address.ip().is_unicast_link_local()) {
            addresses.push(IpAddr::V6(address.ip()));
        }
    }

    addresses.retain(|address| is_routable(*address));
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

/// The source addresses of this machine's default routes, IPv4 first.
#[must_use]
pub fn default_addresses() -> Vec<IpAddr> {
    BEYOND_DEFAULT_ROUTES.into_iter().filter_map(address_towards).collect()
}

/// The address at which `target` can reach this machine: the source address of the route there. `None` without a route,
/// or if the source is link-local. The kernel sends no packet for this.
#[must_use]
pub fn address_towards(target: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((target, 9)).ok()?;
    match socket.local_addr().ok()?.ip() {
        // The kernel chooses these addresses when a machine has a route, but no address for it.
        source if source.is_unspecified() || (source.is_loopback() && !target.is_loopback()) => None,
        IpAddr::V6(source) if source.is_unicast_link_local() => None,
        IpAddr::V6(source) => {
            let listed = std::fs::read_to_string(IPV6_ADDRESSES).unwrap_or_default();
            Some(stable_address(source, &listed).into())
        }
        source => Some(source),
    }
}

/// A temporary address (RFC 8981) expires after some days, so the stable address of the same /64 is used instead.
/// `listed` is the content of [`IPV6_ADDRESSES`].
fn stable_address(source: Ipv6Addr, listed: &str) -> Ipv6Addr {
    let addresses: Vec<(Ipv6Addr, u32)> = listed.lines().filter_map(address_with_flags).collect();
    let is_temporary = addresses.iter().any(|(address, flags)| *address == source && flags & TEMPORARY != 0);
    let mut neighbours = addresses.iter().filter(|(address, _)| address.segments()[..4] == source.segments()[..4]);
    let lasting = neighbours.find(|(_, flags)| is_temporary && flags & (TEMPORARY | DEPRECATED) == 0);
    lasting.map_or(source, |(address, _)| *address)
}

fn address_with_flags(line: &str) -> Option<(Ipv6Addr, u32)> {
    let mut fields = line.split_whitespace();
    let address = u128::from_str_radix(fields.next()?, 16).ok()?;
    Some((address.into(), u32::from_str_radix(fields.nth(3)?, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stable_address_is_preferred_to_a_temporary_one_of_the_same_network() {
        let listed = "\
            20010db8000100000000000000000001 02 40 00 01     eth0
            20010db8000100000000000000000002 02 40 00 20     eth0
            20010db8000100000000000000000003 02 40 00 00     eth0
            20010db8000100000000000000000004 02 40 00 80     eth0
            20010db8000200000000000000000001 02 40 00 01     eth0";

        for (source, lasting) in [
            ("2001:db8:1::1", "2001:db8:1::3"),
            ("2001:db8:1::4", "2001:db8:1::4"),
            ("2001:db8:2::1", "2001:db8:2::1"),
            ("2001:db8:1::9", "2001:db8:1::9"),
        ] {
            assert_eq!(stable_address(source.parse().expect(source), listed).to_string(), lasting, "{source}");
        }
    }

    #[tokio::test]
    async fn a_wildcard_listener_accepts_both_address_families() {
        let listener = listen(SocketAddr::new(any_address(), 0), true).expect("a port");
        let port = listener.local_addr().expect("an address").port();
        for loopback in [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()] {
            let _client = tokio::net::TcpStream::connect((loopback, port)).await.expect("a connection");
            assert_eq!(listener.accept().await.expect("a client").1.ip().to_canonical(), loopback);
        }
    }
}
