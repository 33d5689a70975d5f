//! Elects the owners of virtual IPs (VIPs; "moving addresses" in the API), which fail over between nodes. The election
//! needs neither the node agent nor an API server. See `docs/design/gateway.md` for the design.
//!
//! | file | what it does |
//! |---|---|
//! | `election.rs` | decides which addresses this node owns |
//! | `heartbeat.rs` | signs and verifies the owners' heartbeats |
//! | `link.rs` | assigns an address to its network interface, and announces it with ARP |

mod election;
mod heartbeat;
mod link;

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::fd::AsRawFd as _;

use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, SockaddrIn, sockopt};

use self::election::Election;
pub use self::election::{Freshness, HEARTBEAT_INTERVAL_MS};
pub use self::heartbeat::Penalty;
use self::heartbeat::{Heartbeat, Signer};
pub use self::link::Links;
use crate::netlink::Netlink;

/// The UDP port of the heartbeats.
pub const PORT: u16 = 7658;
/// The maximum number of packets that one call reads, so that a flood cannot stop an owner from sending its heartbeats.
const MAX_PACKETS_AT_ONCE: usize = 1_024;

/// This node's part in the election.
pub struct VipElector {
    socket: UdpSocket,
    netlink: Netlink,
    signer: Signer,
    election: Election,
}

impl VipElector {
    /// Opens the port. This process's predecessor may still be bound to it too.
    ///
    /// # Errors
    /// When a socket cannot be opened.
    pub fn open(node: &str, key: &[u8]) -> io::Result<VipElector> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let socket = socket::socket(AddressFamily::Inet, SockType::Datagram, flags, None)?;
        socket::setsockopt(&socket, sockopt::ReuseAddr, &true)?;
        socket::setsockopt(&socket, sockopt::Broadcast, &true)?;
        socket::bind(socket.as_raw_fd(), &SockaddrIn::from(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, PORT)))?;
        let signer = Signer::new(key)?;
        let election = Election::new(node);
        Ok(VipElector { socket: socket.into(), netlink: Netlink::open()?, signer, election })
    }

    /// The socket, for a caller that waits until it has a packet.
    #[must_use]
    pub fn socket(&self) -> &UdpSocket {
        &self.socket
    }

    /// Reads the waiting heartbeats. Returns whether [`VipElector::run_round`] must follow at once.
    pub fn listen(&mut self, freshness: Freshness, now_ms: u64) -> bool {
        let mut packet = [0; heartbeat::MAX_BYTES];
        let mut has_lost = false;
        for _ in 0..MAX_PACKETS_AT_ONCE {
            let Ok(length) = self.socket.recv(&mut packet) else { break };
            if let Some(heartbeat) = self.signer.check(&packet[..length]) {
                has_lost |= self.election.on_heartbeat(&heartbeat, freshness, now_ms);
            }
        }
        has_lost
    }

    /// Acquires, renews and releases addresses, and sends a heartbeat. Call it every [`HEARTBEAT_INTERVAL_MS`], after
    /// [`VipElector::listen`]. `served` has the addresses whose connections this node could serve now, each with a
    /// penalty: the node with the lowest one wins.
    ///
    /// # Errors
    /// When the machine's addresses cannot be read. The addresses that this node owns then expire.
    pub fn run_round(
        &mut self,
        served: &BTreeMap<Ipv4Addr, Penalty>,
        freshness: Freshness,
        now_ms: u64,
    ) -> io::Result<()> {
        let links = Links::read_with(&mut self.netlink)?;
        let mut is_up = BTreeMap::new();
        let mut candidates = served.clone();
        candidates.retain(|address, _| {
            let Some(link) = links.for_address(*address) else { return false };
            *is_up.entry(link.index).or_insert_with(|| link.has_carrier(&mut self.netlink))
        });

        let mut decision = self.election.decide(&candidates, &links.held().collect(), now_ms);
        decision.announced.extend(decision.held.iter().filter(|address| links.is_misplaced(**address)));
        for address in links.held().filter(|address| !decision.held.contains(address) || links.is_misplaced(*address)) {
            // An address that cannot be removed expires by itself.
            let _ = links.release(&mut self.netlink, address);
        }

        let mut beats = BTreeMap::new();
        for &address in decision.held.iter().chain(&decision.lost) {
            let Some(link) = links.for_address(address) else { continue };
            // Without a heartbeat, another node takes the address.
            if decision.lost.contains(&address) || links.hold(&mut self.netlink, link, address).is_ok() {
                let penalty = served.get(&address).copied().unwrap_or(Penalty::WORST);
                beats.entry((link.broadcast, penalty)).or_insert_with(|| (link, Vec::new())).1.push(address);
            }
        }

        // Heartbeats and ARP announcements are repeated, so losing one does no harm.
        for ((_, penalty), (link, held)) in beats {
            let heartbeat =
                Heartbeat { node: self.election.node(), is_outdated: freshness == Freshness::Outdated, penalty, held };
            let _ = link.send_to_all(&self.socket, PORT, &self.signer.sign(&heartbeat));
        }

        if !decision.announced.is_empty() {
            let _ = links.announce(&decision.announced);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::tests::{ip_output, netns};

    #[test]
    fn a_vip_and_its_heartbeats_use_the_interface_of_the_route() {
        let node = netns();
        let ip = |words: &str| ip_output(&node, &words.split(' ').collect::<Vec<_>>());
        for (name, last, metric) in [("spare", 1, 700), ("cable", 2, 100), ("wifi", 3, 600)] {
            ip(&format!("link add {name} up type veth peer name {name}-end"));
            ip(&format!("address add 192.0.2.{last}/24 dev {name} noprefixroute"));
            ip(&format!("route add 192.0.2.0/24 dev {name} metric {metric}"));
        }

        ip("link set wifi-end up");
        let mut elector = node.run(|| VipElector::open("a", b"key")).expect("entered").expect("a voter");
        elector.socket.set_nonblocking(false).expect("a socket");
        elector.socket.set_read_timeout(Some(Duration::from_secs(60))).expect("a socket");
        let served = [(Ipv4Addr::new(192, 0, 2, 4), Penalty::default())].into();
        let mut times_ms = (0..).step_by(5_000);

        // Each change with the link that must have the address, and the last octet of that link's own address.
        for (change, want) in [
            // The route leads into a link without a carrier, so no reply would arrive.
            ("link set lo up", None),
            ("link set cable-end up", Some(("cable", 2))),
            ("link set cable down", Some(("wifi", 3))),
        ] {
            ip(change);
            for now_ms in times_ms.by_ref().take(2) {
                node.run(|| elector.run_round(&served, Freshness::Current, now_ms)).expect("entered").expect("a round");
            }

            let listed = ip("-o address show to 192.0.2.4");
            let links: Vec<&str> = listed.lines().filter_map(|line| line.split_whitespace().nth(1)).collect();
            assert_eq!(links, Vec::from_iter(want.map(|(name, _)| name)), "{change}");

            if let Some((_, last)) = want {
                let (_, sender) = elector.socket.recv_from(&mut [0; 100]).expect("a heartbeat");
                assert_eq!(sender.ip(), Ipv4Addr::new(192, 0, 2, last), "{change}");
            }
        }
    }
}
