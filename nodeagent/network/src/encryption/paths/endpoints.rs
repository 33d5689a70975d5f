//! Chooses the WireGuard endpoint of a peer by trying candidate addresses in turn, for as long as no packet arrives
//! from the peer directly. The search is driven by *hellos*, the UDP messages with which node agents negotiate a path.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use crate::Cidr;
use crate::encryption::peer::{MONITORING_RANGE, OwnNode, Peer};

/// How long each candidate is tried. WireGuard retries a handshake after 5 s plus up to a third of a second of jitter.
const CANDIDATE_TIMEOUT: Duration = Duration::from_secs(6);
/// How long the current endpoint is tried when a search begins.
const FIRST_CANDIDATE_TIMEOUT: Duration = Duration::from_secs(2);
/// A search continues for this long after the last direct hello. WireGuard repeats its handshake meanwhile.
const SEARCH_DURATION: Duration = Duration::from_secs(40);
/// An endpoint is kept for this long after a packet arrived from it.
const ENDPOINT_TTL: Duration = Duration::from_secs(10);
/// The same for a peer behind NAT. Its endpoint is hard to find again, and its next keep-alive comes within this time.
const ENDPOINT_TTL_BEHIND_NAT: Duration = Duration::from_secs(30);

/// An address of this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LocalAddress {
    pub(crate) ip: IpAddr,
    pub(crate) netmask: IpAddr,
}

impl LocalAddress {
    fn is_neighbour_of(self, other: IpAddr) -> bool {
        match (self.ip, other, self.netmask) {
            (IpAddr::V4(own), IpAddr::V4(other), IpAddr::V4(mask)) => own & mask == other & mask,
            (IpAddr::V6(own), IpAddr::V6(other), IpAddr::V6(mask)) => own & mask == other & mask,
            _ => false,
        }
    }
}

/// The networks on which this machine can send WireGuard's packets.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct LocalNetworks {
    addresses: Vec<LocalAddress>,
    /// Packets to these ranges would enter the device again.
    inner_ranges: Vec<Cidr>,
}

impl LocalNetworks {
    pub(super) fn new(own: &OwnNode, addresses: &[LocalAddress]) -> Self {
        let inner_ranges = [MONITORING_RANGE, own.pod_cidr].into_iter().chain(own.cluster_cidr).collect();
        let mut networks = Self { addresses: Vec::new(), inner_ranges };
        networks.addresses = addresses.iter().copied().filter(|address| networks.is_outer(address.ip)).collect();
        networks
    }

    fn is_outer(&self, ip: IpAddr) -> bool {
        let is_inner = match ip {
            IpAddr::V4(ip) => ip.is_link_local() || self.inner_ranges.iter().any(|range| range.contains(ip)),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        !is_inner && !ip.is_loopback() && !ip.is_unspecified() && !ip.is_multicast()
    }

    fn can_send_to(&self, ip: IpAddr) -> bool {
        self.is_outer(ip) && self.addresses.iter().any(|own| own.ip.is_ipv4() == ip.is_ipv4())
    }

    /// Two home networks may use the same private addresses, so a peer may even advertise this machine's own address.
    fn has_neighbour(&self, ip: IpAddr) -> bool {
        self.addresses.iter().any(|own| own.is_neighbour_of(ip) && own.ip != ip)
    }
}

/// The search for the endpoint of one peer.
#[derive(Debug, Default)]
pub(super) struct EndpointSearch {
    /// The endpoint currently configured on the device.
    pub(super) present: Option<SocketAddr>,
    /// The peer's endpoint as seen by each relay (a node that forwards for others), keyed by the relay's address on its
    /// WireGuard link.
    pub(super) seen: BTreeMap<Ipv4Addr, SocketAddr>,
    /// The candidates already tried in this pass.
    tried: Vec<SocketAddr>,
    valid_until: Duration,
    searched_until: Duration,
}

impl EndpointSearch {
    /// Records that a packet arrived directly from the peer.
    pub(super) fn record_received(&mut self, now: Duration, peer: &Peer) {
        self.valid_until = now + if peer.is_behind_nat { ENDPOINT_TTL_BEHIND_NAT } else { ENDPOINT_TTL };
        self.searched_until = now;
        self.tried.clear();
    }

    /// Starts or extends a search.
    pub(super) fn search(&mut self, now: Duration) {
        if now >= self.searched_until {
            self.valid_until = self.valid_until.max(now + FIRST_CANDIDATE_TIMEOUT);
        }
        self.searched_until = now + SEARCH_DURATION;
    }

    /// When to try the next candidate, if a search is in progress.
    pub(super) fn next_candidate_time(&self, now: Duration) -> Option<Duration> {
        (self.valid_until.max(now) < self.searched_until).then_some(self.valid_until)
    }

    /// Advances to the next candidate. Returns it, unless it is the current endpoint.
    pub(super) fn turn(&mut self, now: Duration, peer: &Peer, networks: &LocalNetworks) -> Option<SocketAddr> {
        let neighbours = peer.endpoints.iter().filter(|endpoint| networks.has_neighbour(endpoint.ip()));
        let all = neighbours.chain(self.seen.values()).chain(&peer.endpoints).copied();
        let mut candidates: Vec<SocketAddr> = all.filter(|endpoint| networks.can_send_to(endpoint.ip())).collect();
        self.valid_until = now + CANDIDATE_TIMEOUT;
        self.tried.retain(|endpoint| candidates.contains(endpoint));
        candidates.retain(|endpoint| Some(*endpoint) != self.present);
        if candidates.iter().all(|endpoint| self.tried.contains(endpoint)) {
            self.tried.clear();
        }

        let next = candidates.into_iter().find(|endpoint| !self.tried.contains(endpoint))?;
        self.tried.push(next);
        self.present = Some(next);
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::paths::tests::{own_node, peer};

    #[test]
    fn all_usable_candidates_get_a_turn_in_their_order() {
        let address = |ip: &str, netmask: &str| LocalAddress {
            ip: ip.parse().expect("an address"),
            netmask: netmask.parse().expect("a mask"),
        };
        let addresses = [address("192.168.1.5", "255.255.255.0"), address("fe80::5", "ffff:ffff:ffff:ffff::")];
        let networks = LocalNetworks::new(&own_node(1), &addresses);
        let [public, neighbour, seen] = ["198.18.0.2:7657", "192.168.1.6:7657", "198.18.0.2:40000"];
        let table = [public, "[2001:db8::2]:7657", "10.0.7.1:7657", "250.0.7.0:7657", "127.0.0.1:7657", neighbour];
        let peer = Peer { endpoints: table.map(|text| text.parse().expect("an endpoint")).to_vec(), ..peer(2) };
        let mut endpoints = EndpointSearch::default();
        endpoints.seen.insert(Ipv4Addr::UNSPECIFIED, seen.parse().expect("an endpoint"));
        let turns = [(); 6].map(|()| endpoints.turn(Duration::ZERO, &peer, &networks).expect("another").to_string());
        assert_eq!(turns, [neighbour, seen, public, neighbour, seen, public]);
    }

    #[test]
    fn a_responsive_endpoint_is_kept_until_a_keepalive_is_missed() {
        let mut endpoints = EndpointSearch::default();
        endpoints.record_received(Duration::ZERO, &Peer { is_behind_nat: true, ..peer(2) });
        assert_eq!(endpoints.next_candidate_time(Duration::from_secs(100)), None, "an idle peer");
        endpoints.search(Duration::from_secs(1));
        assert_eq!(endpoints.next_candidate_time(Duration::from_secs(1)), Some(ENDPOINT_TTL_BEHIND_NAT));
    }
}
