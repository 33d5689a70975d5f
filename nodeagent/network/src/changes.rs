//! Watches the machine's links, addresses, routes and routing rules, so that the node agent can repair its routes. The
//! kernel reports changes on a netlink socket (rtnetlink(7)).

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

use netlink_packet_core::NetlinkPayload;
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::{LinkAttribute, LinkMessage};
use netlink_packet_route::route::RouteMessage;
use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, socket};
use tokio::io::unix::AsyncFd;

use super::encryption::ip_rules;
use super::links::{ROUTE_PROTOCOL, virtual_ip_address};
use super::netlink::messages;
use super::network::is_veth_name;

/// The multicast groups RTMGRP_LINK, RTMGRP_IPV4_IFADDR, RTMGRP_IPV4_ROUTE and RTMGRP_IPV4_RULE.
const GROUPS: u32 = 0x1 | 0x10 | 0x40 | 0x80;
/// Size of the receive buffer. The kernel's datagrams are smaller.
const DATAGRAM_BYTES: usize = 64 << 10;

/// Receives the changes of the network namespace in which it was opened.
pub struct NetworkChanges {
    socket: AsyncFd<OwnedFd>,
    datagram: Vec<u8>,
}

impl NetworkChanges {
    /// Subscribes to changes.
    ///
    /// # Errors
    /// When the socket cannot be opened.
    pub fn listen() -> io::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let socket = socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute)?;
        bind(socket.as_raw_fd(), &NetlinkAddr::new(0, GROUPS))?;
        // `AsyncFd::new` is deprecated because some types can return a descriptor other than the one they own. OwnedFd
        // cannot.
        #[allow(deprecated)]
        let socket = AsyncFd::new(socket)?;
        Ok(Self { socket, datagram: vec![0; DATAGRAM_BYTES] })
    }

    /// Waits for a change that may have removed a route to another node, or after which the agent may be able to add a
    /// missing route. Cancel safe.
    ///
    /// # Errors
    /// When the socket fails.
    pub async fn next(&mut self) -> io::Result<()> {
        loop {
            let mut ready = self.socket.readable().await?;
            let datagram = &mut self.datagram;
            let received = match ready.try_io(|socket| Ok(receive(socket.get_ref(), datagram)?)) {
                Ok(received) => received,
                // The socket was reported readable, but has no data.
                Err(_would_block) => continue,
            };

            match received {
                Ok(length) => {
                    let concerns = |payload| match payload {
                        NetlinkPayload::InnerMessage(message) => concerns_routes(&message),
                        _ => false,
                    };
                    if messages(&self.datagram[..length])?.into_iter().any(|message| concerns(message.payload)) {
                        return Ok(());
                    }
                }
                // There were more changes than the socket's buffer holds, so the kernel dropped some. A dropped change
                // may concern the routes.
                Err(error) if error.raw_os_error() == Some(Errno::ENOBUFS as i32) => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Discards all queued notifications. A caller that reads the current links and routes afterwards misses nothing.
    pub fn skip(&mut self) {
        while receive(self.socket.get_ref(), &mut self.datagram).is_ok() {}
    }
}

fn receive(socket: &OwnedFd, datagram: &mut [u8]) -> nix::Result<usize> {
    recv(socket.as_raw_fd(), datagram, MsgFlags::empty())
}

/// Whether a change may concern the routes to other nodes. Three frequent kinds of changes are irrelevant: changes of
/// pods' links, renewals of virtual IPs, and new routes and rules that the agent itself has created.
fn concerns_routes(message: &RouteNetlinkMessage) -> bool {
    let is_ours = |route: &RouteMessage| route.header.protocol == ROUTE_PROTOCOL;
    match message {
        RouteNetlinkMessage::NewLink(link) | RouteNetlinkMessage::DelLink(link) => !is_bridge_port(link),
        RouteNetlinkMessage::NewAddress(address) => virtual_ip_address(address).is_none(),
        RouteNetlinkMessage::NewRoute(route) => !is_ours(route),
        RouteNetlinkMessage::NewRule(_) => ip_rules::is_competing_rule(message),
        RouteNetlinkMessage::DelRoute(_) | RouteNetlinkMessage::DelAddress(_) | RouteNetlinkMessage::DelRule(_) => true,
        _ => false,
    }
}

/// Whether a link is a port of a bridge, as the links of pods are. Routes use the bridge, never its ports. The last
/// messages about a pod's link do not mention the bridge, because the link has left it already.
fn is_bridge_port(link: &LinkMessage) -> bool {
    link.attributes.iter().any(|attribute| match attribute {
        LinkAttribute::Controller(bridge) => *bridge != 0,
        LinkAttribute::IfName(name) => is_veth_name(name),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use netlink_packet_route::rule::{RuleAttribute, RuleMessage};

    use super::*;

    #[test]
    fn a_new_routing_rule_wakes_the_agent_unless_an_agent_has_made_it() {
        for (table, want) in [(51_820, true), (254, true), (u32::from_be_bytes(*b"mp00"), false)] {
            let mut rule = RuleMessage::default();
            rule.attributes.push(RuleAttribute::Table(table));
            assert_eq!(concerns_routes(&RouteNetlinkMessage::NewRule(rule)), want, "table {table}");
        }
    }
}
