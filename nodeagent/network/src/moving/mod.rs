//! Lets this node take part in the election of the holders of moving addresses. It needs neither the agent nor an API
//! server. `docs/design/gateway.md` has the reasons.
//!
//! | file | what it does |
//! |---|---|
//! | `election.rs` | decides which addresses this node holds |
//! | `heartbeat.rs` | signs and checks the packets of the holders |
//! | `link.rs` | finds the link of an address, gives it the address, and tells the neighbours |

mod election;
mod heartbeat;
mod link;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::fd::AsRawFd as _;

use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, SockaddrIn, sockopt};

use self::election::Election;
pub use self::election::{BEAT_MS, Standing};
use self::heartbeat::{Heartbeat, Signer};
pub use self::link::Links;
use crate::netlink::Netlink;

/// The UDP port of the heartbeats.
pub const PORT: u16 = 7658;
/// The most packets that one call reads, so that a flood cannot keep a holder from its own heartbeats.
const MAX_PACKETS_AT_ONCE: usize = 1_024;

/// This node's part in the election.
pub struct Voter {
    socket: UdpSocket,
    netlink: Netlink,
    signer: Signer,
    election: Election,
}

impl Voter {
    /// Opens the port. The former process of this node may still have it too.
    ///
    /// # Errors
    /// When the system refuses a socket.
    pub fn open(node: &str, key: &[u8]) -> io::Result<Voter> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let socket = socket::socket(AddressFamily::Inet, SockType::Datagram, flags, None)?;
        socket::setsockopt(&socket, sockopt::ReuseAddr, &true)?;
        socket::setsockopt(&socket, sockopt::Broadcast, &true)?;
        socket::bind(socket.as_raw_fd(), &SockaddrIn::from(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, PORT)))?;
        let (signer, election) = (Signer::new(key)?, Election::new(node));
        Ok(Voter { socket: socket.into(), netlink: Netlink::open()?, signer, election })
    }

    /// The socket, for a caller that waits until it has a packet.
    #[must_use]
    pub fn socket(&self) -> &UdpSocket {
        &self.socket
    }

    /// Reads the waiting heartbeats. Returns whether [`Voter::act`] must follow at once.
    pub fn listen(&mut self, standing: Standing, now_ms: u64) -> bool {
        let mut packet = [0; heartbeat::MAX_BYTES];
        let mut has_lost = false;
        for _ in 0..MAX_PACKETS_AT_ONCE {
            let Ok(length) = self.socket.recv(&mut packet) else { break };
            if let Some(beat) = self.signer.check(&packet[..length]) {
                has_lost |= self.election.hear(&beat, standing, now_ms);
            }
        }
        has_lost
    }

    /// Takes, renews and gives up addresses, and sends a heartbeat. Call it every [`BEAT_MS`], after [`Voter::listen`].
    /// `served` has the addresses whose connections this node could serve now.
    ///
    /// # Errors
    /// When the machine's addresses cannot be read. The addresses that this node holds then run out.
    pub fn act(&mut self, served: &BTreeSet<Ipv4Addr>, standing: Standing, now_ms: u64) -> io::Result<()> {
        let links = Links::read_with(&mut self.netlink)?;
        let mut is_up = BTreeMap::new();
        let mut candidates = served.clone();
        candidates.retain(|address| {
            let Some(link) = links.for_address(*address) else { return false };
            *is_up.entry(link.index).or_insert_with(|| link.has_carrier(&mut self.netlink))
        });
        let duties = self.election.decide(&candidates, &links.held().collect(), now_ms);
        for address in links.held().filter(|address| !duties.held.contains(address)) {
            // An address that stays runs out by itself.
            let _ = links.release(&mut self.netlink, address);
        }
        let mut beats = BTreeMap::new();
        for &address in duties.held.iter().chain(&duties.lost) {
            let Some(link) = links.for_address(address) else { continue };
            // Without a heartbeat, another node takes the address.
            if duties.lost.contains(&address) || links.hold(&mut self.netlink, link, address).is_ok() {
                beats.entry(link.broadcast).or_insert_with(Vec::new).push(address);
            }
        }
        // A lost packet of either sort is followed by another one.
        for (broadcast, held) in beats {
            let beat = Heartbeat { node: self.election.node(), is_outdated: standing == Standing::Outdated, held };
            let _ = self.socket.send_to(&self.signer.sign(&beat), (broadcast, PORT));
        }
        if !duties.announced.is_empty() {
            let _ = links.announce(&duties.announced);
        }
        Ok(())
    }
}
