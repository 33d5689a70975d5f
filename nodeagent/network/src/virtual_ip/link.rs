//! Finds the network interface for a virtual IP, assigns the address with a lifetime of a few seconds, and announces it
//! with gratuitous ARP.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::fd::AsRawFd as _;

use netlink_packet_core::{NLM_F_CREATE, NLM_F_REPLACE};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::{AddressAttribute, CacheInfo};
use netlink_packet_route::link::{LinkFlags, LinkMessage};
use netlink_packet_route::route::RouteAttribute;
use nix::libc::{in_addr, in_pktinfo};
use nix::sys::socket::{self, AddressFamily, ControlMessage, MsgFlags, SockFlag, SockType, SockaddrIn};

use crate::Cidr;
use crate::links::{self, VIRTUAL_IP_LIFETIME_S};
use crate::netlink::Netlink;

/// An address is renewed when it has no more than this many seconds left.
const RENEW_AT_S: u32 = VIRTUAL_IP_LIFETIME_S - 2;

/// A network in which this machine has an address of its own.
#[derive(Debug, Clone, Copy)]
pub(super) struct Link {
    pub index: u32,
    subnet: Cidr,
    pub broadcast: Ipv4Addr,
    /// Among several links in one network: whether the kernel's route takes this one, and whether it has a carrier.
    preference: (bool, bool),
}

impl Link {
    /// Sends a broadcast. The kernel's own choice may be another link of the network, and one without a carrier.
    pub fn send_to_all(self, socket: &UdpSocket, port: u16, packet: &[u8]) -> nix::Result<usize> {
        let any = in_addr { s_addr: 0 };
        let packet_info = in_pktinfo { ipi_ifindex: self.index.cast_signed(), ipi_spec_dst: any, ipi_addr: any };
        let to = SockaddrIn::from(SocketAddrV4::new(self.broadcast, port));
        let control = [ControlMessage::Ipv4PacketInfo(&packet_info)];
        socket::sendmsg(socket.as_raw_fd(), &[IoSlice::new(packet)], &control, MsgFlags::empty(), Some(&to))
    }

    pub fn has_carrier(self, netlink: &mut Netlink) -> bool {
        let mut request = LinkMessage::default();
        request.header.index = self.index;
        match netlink.get(RouteNetlinkMessage::GetLink(request)) {
            Ok(RouteNetlinkMessage::NewLink(link)) => link.header.flags.contains(LinkFlags::Up | LinkFlags::LowerUp),
            _ => false,
        }
    }
}

/// A virtual IP that is assigned to a link.
#[derive(Debug, Clone, Copy)]
struct Held {
    index: u32,
    seconds_left: u32,
}

/// The IPv4 addresses of this machine at one moment.
#[derive(Debug, Default)]
pub struct Links {
    links: Vec<Link>,
    own_addresses: BTreeSet<Ipv4Addr>,
    held: BTreeMap<Ipv4Addr, Held>,
}

impl Links {
    /// # Errors
    /// When a netlink request fails.
    pub fn read() -> io::Result<Links> {
        Links::read_with(&mut Netlink::open()?)
    }

    pub(super) fn read_with(netlink: &mut Netlink) -> io::Result<Links> {
        let mut all = Links::default();
        for response in netlink.dump(links::all_addresses())? {
            let RouteNetlinkMessage::NewAddress(message) = &response else { continue };
            let index = message.header.index;
            if let Some((address, seconds_left)) = links::virtual_ip_address(message) {
                all.held.insert(address, Held { index, seconds_left });
            } else if let Some((address, subnet)) = links::own_address(&response) {
                all.own_addresses.insert(address);
                all.links.push(Link { index, subnet, broadcast: subnet.last(), preference: (false, false) });
            }
        }

        all.links.retain(|link| link.subnet.prefix < 31);
        all.links = all.links.iter().map(|link| all.with_preference(netlink, *link)).collect();
        Ok(all)
    }

    /// Looks up the route to a neighbour, because the route to an assigned virtual IP is local.
    fn with_preference(&self, netlink: &mut Netlink, link: Link) -> Link {
        if !self.links.iter().any(|other| other.index != link.index && other.subnet.overlaps(link.subnet)) {
            return link;
        }

        let is_foreign = |address: &Ipv4Addr| !self.own_addresses.contains(address) && !self.held.contains_key(address);
        let neighbour = (link.subnet.base..link.broadcast).skip(1).find(is_foreign);
        let is_routed = match neighbour.map(|address| netlink.get(links::look_up_route(address))) {
            Some(Ok(RouteNetlinkMessage::NewRoute(route))) => {
                route.attributes.contains(&RouteAttribute::Oif(link.index))
            }
            _ => false,
        };
        Link { preference: (is_routed, link.has_carrier(netlink)), ..link }
    }

    /// Whether the address is assigned to the wrong link.
    pub(super) fn is_misplaced(&self, address: Ipv4Addr) -> bool {
        self.held.get(&address).zip(self.for_address(address)).is_some_and(|(held, link)| held.index != link.index)
    }

    /// The virtual IPs that this machine has.
    pub fn held(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.held.keys().copied()
    }

    /// Whether a machine in one of this machine's networks may have the address.
    #[must_use]
    pub fn reaches(&self, address: Ipv4Addr) -> bool {
        self.for_address(address).is_some()
    }

    /// `None` also for one of the machine's own addresses, which must never get a lifetime.
    pub(super) fn for_address(&self, address: Ipv4Addr) -> Option<Link> {
        let fits = |link: &&Link| link.subnet.base < address && address < link.broadcast;
        let link = self
            .links
            .iter()
            .filter(fits)
            .max_by_key(|link| (link.preference, link.subnet.prefix, Reverse(link.index)));
        link.copied().filter(|_| !self.own_addresses.contains(&address))
    }

    /// Gives the link the address, or renews it if that is due. As a /32 it is never the source of the node's packets.
    pub(super) fn hold(&self, netlink: &mut Netlink, link: Link, address: Ipv4Addr) -> io::Result<()> {
        if self.held.get(&address).is_some_and(|held| held.index == link.index && held.seconds_left > RENEW_AT_S) {
            return Ok(());
        }
        let mut lifetime = CacheInfo::default();
        (lifetime.ifa_preferred, lifetime.ifa_valid) = (VIRTUAL_IP_LIFETIME_S, VIRTUAL_IP_LIFETIME_S);
        let mut message = links::address(link.index, address, 32);
        message.attributes.push(AddressAttribute::CacheInfo(lifetime));
        netlink.call(RouteNetlinkMessage::NewAddress(message), NLM_F_CREATE | NLM_F_REPLACE)
    }

    pub(super) fn release(&self, netlink: &mut Netlink, address: Ipv4Addr) -> io::Result<()> {
        let Some(held) = self.held.get(&address) else { return Ok(()) };
        netlink.call(RouteNetlinkMessage::DelAddress(links::address(held.index, address, 32)), 0)
    }

    /// Makes the neighbours send the packets for these addresses to this machine.
    pub(super) fn announce(&self, addresses: &[Ipv4Addr]) -> io::Result<()> {
        let socket = socket::socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_CLOEXEC, None)?;
        for device in nix::ifaddrs::getifaddrs()?.filter_map(|it| it.address?.as_link_addr().copied()) {
            let Some(mac) = device.addr() else { continue };
            let is_here = |address: &&Ipv4Addr| {
                self.for_address(**address).is_some_and(|link| link.index as usize == device.ifindex())
            };
            for address in addresses.iter().filter(is_here) {
                socket::sendto(socket.as_raw_fd(), &announcement(mac, *address), &device, MsgFlags::MSG_DONTWAIT)?;
            }
        }

        Ok(())
    }
}

/// The Ethernet frame of an ARP announcement (RFC 5227): a broadcast request for the sender's own address.
fn announcement(mac: [u8; 6], address: Ipv4Addr) -> Vec<u8> {
    let arp = [8, 6];
    let ethernet_and_ipv4 = [0, 1, 8, 0];
    let lengths = [6, 4];
    let request = [0, 1];
    let ip = address.octets();
    [&[0xff; 6][..], &mac, &arp, &ethernet_and_ipv4, &lengths, &request, &mac, &ip, &[0; 6], &ip].concat()
}
