//! Builds the rtnetlink messages that the pod network needs, and reads the replies.
//!
//! The functions only build messages; the caller sends them. A *link* is a network interface. Each pod has a veth pair
//! that connects it to the node's bridge. The *tunnel* is a VXLAN device for packets to pods on other nodes.

use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsFd, AsRawFd};

use netlink_packet_route::address::{AddressAttribute, AddressFlags, AddressMessage, AddressScope};
use netlink_packet_route::link::{
    AfSpecInet6, AfSpecUnspec, In6AddrGenMode, InfoBridgePort, InfoData, InfoKind, InfoPortData, InfoPortKind,
    InfoVeth, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};

use super::Cidr;
use crate::netns::Netns;

/// Marks the agent's routes in the node's routing table.
pub(super) const ROUTE_PROTOCOL: RouteProtocol = RouteProtocol::Other(109);

/// The settings of a new veth pair.
pub(super) struct VethPair<'a> {
    pub(super) host_name: &'a str,
    pub(super) host_group: u32,
    pub(super) bridge_index: u32,
    pub(super) pod_name: &'a str,
    pub(super) pod_mac: [u8; 6],
    pub(super) mtu: Option<u32>,
}

/// Creates a veth pair: one end in the pod's namespace, the other one on the bridge. The pod's end cannot be brought up
/// in the same request: the kernel (`veth_open`) refuses that with ENOTCONN until the pair is complete.
pub(super) fn create_pair(pair: &VethPair<'_>, netns: &Netns) -> RouteNetlinkMessage {
    let namespace = LinkAttribute::NetNsFd(netns.as_fd().as_raw_fd());
    let mut peer = named(pair.pod_name, [LinkAttribute::Address(pair.pod_mac.to_vec()), namespace]);
    let bridge = LinkAttribute::Controller(pair.bridge_index);
    let mut host = up(named(pair.host_name, [bridge, LinkAttribute::Group(pair.host_group)]));
    if let Some(mtu) = pair.mtu {
        peer.attributes.push(LinkAttribute::Mtu(mtu));
        host.attributes.push(LinkAttribute::Mtu(mtu));
    }

    host.attributes.push(LinkAttribute::LinkInfo(vec![
        LinkInfo::Kind(InfoKind::Veth),
        LinkInfo::Data(InfoData::Veth(InfoVeth::Peer(peer))),
    ]));
    RouteNetlinkMessage::NewLink(host)
}

/// Creates a veth pair whose ends are both here. Without ARP, an end sends to its own MAC address, so both have the same.
/// A reassembled datagram must fit.
pub(super) fn create_loop(sender: &str, receiver: &str) -> RouteNetlinkMessage {
    let [mut sender, receiver] = [sender, receiver].map(|name| {
        let mac = LinkAttribute::Address(vec![0x02, 0x6d, 0x70, 0, 0, 1]);
        let mut link = named(name, [mac, LinkAttribute::Mtu(u16::MAX.into())]);
        (link.header.flags, link.header.change_mask) = (LinkFlags::Noarp, LinkFlags::Noarp);
        link
    });

    sender.attributes.push(LinkAttribute::LinkInfo(vec![
        LinkInfo::Kind(InfoKind::Veth),
        LinkInfo::Data(InfoData::Veth(InfoVeth::Peer(receiver))),
    ]));
    RouteNetlinkMessage::NewLink(sender)
}

/// Creates a bridge with a fixed MAC address. Otherwise the address would change when pods come and go.
pub(super) fn create_bridge(name: &str, mac: [u8; 6]) -> RouteNetlinkMessage {
    let kind = LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Bridge)]);
    RouteNetlinkMessage::NewLink(up(named(name, [LinkAttribute::Address(mac.to_vec()), kind])))
}

/// Creates the VXLAN device of the tunnel. The route of a packet tells the device to which node to send it.
pub(super) fn create_tunnel(name: &str, port: u16) -> RouteNetlinkMessage {
    let options =
        vec![InfoVxlan::CollectMetadata(true), InfoVxlan::Gpe, InfoVxlan::Port(port), InfoVxlan::Learning(false)];
    let info = vec![LinkInfo::Kind(InfoKind::Vxlan), LinkInfo::Data(InfoData::Vxlan(options))];
    RouteNetlinkMessage::NewLink(up(named(name, [LinkAttribute::LinkInfo(info)])))
}

/// Sets the MTU of a link, in bytes.
pub(super) fn set_mtu(index: u32, mtu: u32) -> RouteNetlinkMessage {
    let mut link = LinkMessage::default();
    link.header.index = index;
    link.attributes = vec![LinkAttribute::Mtu(mtu)];
    RouteNetlinkMessage::SetLink(link)
}

/// Sets the alias of a link, which says to which pod it belongs.
pub(super) fn set_alias(name: &str, alias: &str) -> RouteNetlinkMessage {
    RouteNetlinkMessage::SetLink(named(name, [LinkAttribute::IfAlias(alias.to_owned())]))
}

/// Keeps the kernel from giving a link an IPv6 address. The pod network needs none, and the bridge would carry the
/// announcement of each new address to all pods of the node. Fails with EAFNOSUPPORT if the kernel has no IPv6.
pub(super) fn set_no_link_local(name: &str) -> RouteNetlinkMessage {
    let none = AfSpecUnspec::Inet6(vec![AfSpecInet6::AddrGenMode(In6AddrGenMode::None)]);
    RouteNetlinkMessage::SetLink(named(name, [LinkAttribute::AfSpecUnspec(vec![none])]))
}

/// Lets the bridge send a frame back to the link that it came from. A pod that connects to itself through a Service or a
/// port of the node needs this: with br_netfilter, the bridge itself sends these packets back.
pub(super) fn set_hairpin(name: &str) -> RouteNetlinkMessage {
    let port = InfoPortData::BridgePort(vec![InfoBridgePort::HairpinMode(true)]);
    let info = vec![LinkInfo::PortKind(InfoPortKind::Bridge), LinkInfo::PortData(port)];
    RouteNetlinkMessage::NewLink(named(name, [LinkAttribute::LinkInfo(info)]))
}

/// Brings a link up.
pub(super) fn set_up(index: u32) -> RouteNetlinkMessage {
    let mut link = up(LinkMessage::default());
    link.header.index = index;
    RouteNetlinkMessage::SetLink(link)
}

/// Requests one link.
pub(super) fn link_named(name: &str) -> RouteNetlinkMessage {
    RouteNetlinkMessage::GetLink(named(name, []))
}

/// Requests all links.
pub(super) fn all_links() -> RouteNetlinkMessage {
    RouteNetlinkMessage::GetLink(LinkMessage::default())
}

/// Removes a link.
pub(super) fn delete_link(index: u32) -> RouteNetlinkMessage {
    let mut link = LinkMessage::default();
    link.header.index = index;
    RouteNetlinkMessage::DelLink(link)
}

/// The message that describes an address of a link. The caller wraps it in a request.
pub(super) fn address(index: u32, ip: Ipv4Addr, prefix: u8) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = AddressFamily::Inet;
    message.header.prefix_len = prefix;
    message.header.index = index;
    message.attributes = vec![AddressAttribute::Local(IpAddr::V4(ip)), AddressAttribute::Address(IpAddr::V4(ip))];
    message
}

/// As [`address`], for one that is valid only inside the machine.
pub(super) fn host_address(index: u32, ip: Ipv4Addr) -> AddressMessage {
    let mut message = address(index, ip, 32);
    message.header.scope = AddressScope::Host;
    message
}

/// As [`address`], without the route to the other addresses of its subnet.
pub(super) fn address_without_route(index: u32, ip: Ipv4Addr, prefix: u8) -> AddressMessage {
    let mut message = address(index, ip, prefix);
    message.attributes.push(AddressAttribute::Flags(AddressFlags::Noprefixroute));
    message
}

/// A route to one address on a link.
pub(super) fn route_to_neighbour(neighbour: Ipv4Addr, index: u32) -> RouteMessage {
    let mut message = agent_route(Cidr::around(neighbour, 32));
    (message.header.kind, message.header.scope) = (RouteType::Unicast, RouteScope::Link);
    message.attributes.push(RouteAttribute::Oif(index));
    message
}

/// Requests all IPv4 addresses.
pub(super) fn all_addresses() -> RouteNetlinkMessage {
    let mut message = AddressMessage::default();
    message.header.family = AddressFamily::Inet;
    RouteNetlinkMessage::GetAddress(message)
}

/// Reads a reply to [`all_addresses`]: an address of this machine, and the subnet of its link. `None` for a virtual IP.
pub(super) fn own_address(response: &RouteNetlinkMessage) -> Option<(Ipv4Addr, Cidr)> {
    let RouteNetlinkMessage::NewAddress(address) = response else { return None };
    let ip = local_address(address).filter(|_| virtual_ip_address(address).is_none())?;
    Some((ip, Cidr::around(ip, address.header.prefix_len)))
}

/// The time after which the kernel removes a virtual IP that nobody has renewed.
pub(super) const VIRTUAL_IP_LIFETIME_S: u32 = 5;

/// Parses a virtual IP and its remaining lifetime in seconds. Only virtual IPs are /32 addresses with such a short
/// lifetime.
pub(super) fn virtual_ip_address(address: &AddressMessage) -> Option<(Ipv4Addr, u32)> {
    let seconds_left = address.attributes.iter().find_map(|attribute| match attribute {
        AddressAttribute::CacheInfo(lifetime) => Some(lifetime.ifa_valid),
        _ => None,
    })?;
    let is_moving = address.header.prefix_len == 32 && seconds_left <= VIRTUAL_IP_LIFETIME_S;
    Some((local_address(address).filter(|_| is_moving)?, seconds_left))
}

fn local_address(address: &AddressMessage) -> Option<Ipv4Addr> {
    address.attributes.iter().find_map(|attribute| match attribute {
        AddressAttribute::Local(IpAddr::V4(ip)) => Some(*ip),
        _ => None,
    })
}

/// A route through the gateway `via`. Without a destination it is the default route.
pub(super) fn route(destination: Option<Cidr>, via: Ipv4Addr, protocol: RouteProtocol) -> RouteMessage {
    let mut message = route_to(destination);
    message.header.table = RouteHeader::RT_TABLE_MAIN;
    message.header.protocol = protocol;
    message.header.scope = RouteScope::Universe;
    message.header.kind = RouteType::Unicast;
    message.attributes.push(RouteAttribute::Gateway(RouteAddress::Inet(via)));
    message
}

/// One of the agent's routes, described only by its destination. That is enough to remove it.
pub(super) fn agent_route(destination: Cidr) -> RouteMessage {
    let mut message = route_to(Some(destination));
    message.header.table = RouteHeader::RT_TABLE_MAIN;
    message.header.protocol = ROUTE_PROTOCOL;
    message.header.scope = RouteScope::NoWhere;
    message
}

/// Looks up the route to `ip`.
pub(super) fn look_up_route(ip: impl Into<IpAddr>) -> RouteNetlinkMessage {
    RouteNetlinkMessage::GetRoute(match ip.into() {
        IpAddr::V4(ip) => route_to(Some(Cidr::around(ip, 32))),
        IpAddr::V6(ip) => {
            let mut message = RouteMessage::default();
            (message.header.address_family, message.header.destination_prefix_length) = (AddressFamily::Inet6, 128);
            message.attributes.push(RouteAttribute::Destination(RouteAddress::Inet6(ip)));
            message
        }
    })
}

/// Looks up the route from a local address to `ip`.
pub(super) fn look_up_route_from(source: Ipv4Addr, ip: Ipv4Addr) -> RouteNetlinkMessage {
    let mut message = route_to(Some(Cidr::around(ip, 32)));
    message.header.source_prefix_length = 32;
    message.attributes.push(RouteAttribute::Source(RouteAddress::Inet(source)));
    RouteNetlinkMessage::GetRoute(message)
}

/// Requests all IPv4 routes.
pub(super) fn all_routes() -> RouteNetlinkMessage {
    RouteNetlinkMessage::GetRoute(route_to(None))
}

/// The next hop towards an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Hop {
    /// The link's index.
    pub(super) link: u32,
    /// Whether the packets go to a router first.
    pub(super) via_router: bool,
    /// Whether the address is one of this machine's own.
    pub(super) is_local: bool,
    /// The source address of these packets.
    pub(super) source: Option<Ipv4Addr>,
}

impl Hop {
    /// Reads the reply to [`look_up_route`]. `None` if it has no output interface.
    pub(super) fn of(response: &RouteNetlinkMessage) -> Option<Self> {
        let RouteNetlinkMessage::NewRoute(route) = response else { return None };
        let mut link = None;
        let mut via_router = false;
        let mut source = None;
        for attribute in &route.attributes {
            match attribute {
                RouteAttribute::Oif(index) => link = Some(*index),
                RouteAttribute::Gateway(_) | RouteAttribute::Via(_) => via_router = true,
                RouteAttribute::PrefSource(RouteAddress::Inet(ip)) => source = Some(*ip),
                _ => {}
            }
        }

        Some(Self { link: link?, via_router, is_local: route.header.kind == RouteType::Local, source })
    }
}

/// The properties of a link that the agent needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) index: u32,
    pub(super) name: String,
    pub(super) alias: String,
    pub(super) mac: Vec<u8>,
    /// For a veth: the index of its other end, in that end's namespace.
    pub(super) peer: Option<u32>,
    /// The index of the bridge that this link is a port of.
    pub(super) master: Option<u32>,
    pub(super) is_bridge: bool,
    /// Whether this is a WireGuard, TUN or TAP device.
    pub(super) is_vpn: bool,
    /// The MTU, in bytes.
    pub(super) mtu: u32,
    /// Whether other machines on the link can be found by their address (ARP), as on Ethernet.
    pub(super) has_neighbours: bool,
    /// The UDP port of a VXLAN device.
    pub(super) tunnel_port: Option<u16>,
}

impl Link {
    /// Whether this is the bridge of any agent. A bridge keeps the MAC address of its first pod CIDR, so only the fixed
    /// bytes count.
    pub(super) fn is_pod_bridge(&self) -> bool {
        self.is_bridge && self.mac.starts_with(&crate::mac_of(Ipv4Addr::UNSPECIFIED)[..2])
    }

    /// Reads a netlink reply. `None` if it is not a link.
    pub(super) fn of(message: RouteNetlinkMessage) -> Option<Self> {
        let RouteNetlinkMessage::NewLink(message) = message else { return None };
        let has_no_arp =
            message.header.flags.intersects(LinkFlags::Noarp | LinkFlags::Pointopoint | LinkFlags::Loopback);
        let mut link = Self { index: message.header.index, has_neighbours: !has_no_arp, ..Self::default() };
        for attribute in message.attributes {
            match attribute {
                LinkAttribute::IfName(name) => link.name = name,
                LinkAttribute::IfAlias(alias) => link.alias = alias,
                LinkAttribute::Address(mac) => link.mac = mac,
                LinkAttribute::Link(peer) => link.peer = Some(peer),
                LinkAttribute::Controller(master) => link.master = Some(master),
                LinkAttribute::Mtu(mtu) => link.mtu = mtu,
                LinkAttribute::LinkInfo(infos) => {
                    link.is_bridge = infos.iter().any(|info| matches!(info, LinkInfo::Kind(InfoKind::Bridge)));
                    link.is_vpn =
                        infos.iter().any(|info| matches!(info, LinkInfo::Kind(InfoKind::Wireguard | InfoKind::Tun)));
                    link.tunnel_port = infos.iter().find_map(port);
                }
                _ => {}
            }
        }

        Some(link)
    }
}

fn port(info: &LinkInfo) -> Option<u16> {
    let LinkInfo::Data(InfoData::Vxlan(options)) = info else { return None };
    options.iter().find_map(|attribute| if let InfoVxlan::Port(port) = attribute { Some(*port) } else { None })
}

/// A route that has only its destination.
pub(super) fn route_to(destination: Option<Cidr>) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header.address_family = AddressFamily::Inet;
    if let Some(cidr) = destination {
        message.header.destination_prefix_length = cidr.prefix;
        message.attributes.push(RouteAttribute::Destination(RouteAddress::Inet(cidr.base)));
    }
    message
}

fn named(name: &str, attributes: impl IntoIterator<Item = LinkAttribute>) -> LinkMessage {
    let mut link = LinkMessage::default();
    link.attributes.push(LinkAttribute::IfName(name.to_owned()));
    link.attributes.extend(attributes);
    link
}

fn up(mut link: LinkMessage) -> LinkMessage {
    link.header.flags = LinkFlags::Up;
    link.header.change_mask = LinkFlags::Up;
    link
}
