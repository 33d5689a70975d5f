//! Netlink requests that several modules use. Errors include the object of the request, such as a link.

use std::io;
use std::net::Ipv4Addr;

use netlink_packet_core::{NLM_F_CREATE, NLM_F_REPLACE};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::AddressScope;
use netlink_packet_route::link::LinkAttribute;
use nix::errno::Errno;

use super::NetError;
use super::links::{self, Link};
use super::netlink::Netlink;

/// All links of the namespace.
pub(super) fn all_links(netlink: &mut Netlink) -> Result<Vec<Link>, NetError> {
    let all = netlink.dump(links::all_links()).map_err(|e| netlink_error("list", "links", e))?;
    Ok(all.into_iter().filter_map(Link::of).collect())
}

/// The link with this name, if there is one.
pub(super) fn find_link(netlink: &mut Netlink, name: &str) -> Result<Option<Link>, NetError> {
    match netlink.get(links::link_named(name)) {
        Ok(message) => Ok(Link::of(message)),
        Err(error) if is_errno(&error, Errno::ENODEV) => Ok(None),
        Err(error) => Err(netlink_error("look up link", name, error)),
    }
}

/// A link's packet counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PacketCounts {
    pub(super) received: u64,
    pub(super) sent: u64,
}

/// The counters of the link with this name, if there is one.
pub(super) fn packet_counts(netlink: &mut Netlink, name: &str) -> Option<PacketCounts> {
    let Ok(RouteNetlinkMessage::NewLink(link)) = netlink.get(links::link_named(name)) else { return None };
    link.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::Stats64(counts) => Some(PacketCounts { received: counts.rx_packets, sent: counts.tx_packets }),
        _ => None,
    })
}

/// Gives a link exactly these IPv4 addresses, each as a /32. A link that already has them is left untouched. The kernel
/// removes a link's routes with its last address.
pub(super) fn set_single_addresses(
    netlink: &mut Netlink,
    name: &str,
    index: u32,
    mut wanted: Vec<(Ipv4Addr, AddressScope)>,
) -> Result<(), NetError> {
    let failed = |error| netlink_error("set the addresses of", name, error);
    for response in netlink.dump(links::all_addresses()).map_err(failed)? {
        let ip = links::own_address(&response).map(|(ip, _)| ip);
        let RouteNetlinkMessage::NewAddress(address) = response else { continue };
        if address.header.index == index && wanted.extract_if(.., |(own, _)| Some(*own) == ip).count() == 0 {
            netlink.call(RouteNetlinkMessage::DelAddress(address), 0).map_err(failed)?;
        }
    }

    for (ip, scope) in wanted {
        let mut address = links::address(index, ip, 32);
        address.header.scope = scope;
        netlink.call(RouteNetlinkMessage::NewAddress(address), NLM_F_CREATE | NLM_F_REPLACE).map_err(failed)?;
    }
    Ok(())
}

/// Removes a link. Succeeds if it is already gone.
pub(super) fn delete_link(netlink: &mut Netlink, link: &Link) -> Result<(), NetError> {
    let deleted = netlink.call(links::delete_link(link.index), 0);
    ignore_errno(deleted, Errno::ENODEV).map_err(|e| netlink_error("remove link", &link.name, e))
}

/// Removes the link with this name, if there is one.
pub(super) fn delete_link_named(netlink: &mut Netlink, name: &str) -> Result<(), NetError> {
    find_link(netlink, name)?.map_or(Ok(()), |link| delete_link(netlink, &link))
}

/// Whether an error has this errno.
pub(super) fn is_errno(error: &io::Error, errno: Errno) -> bool {
    error.raw_os_error() == Some(errno as i32)
}

/// Treats this errno as success.
pub(super) fn ignore_errno(result: io::Result<()>, errno: Errno) -> io::Result<()> {
    result.or_else(|error| if is_errno(&error, errno) { Ok(()) } else { Err(error) })
}

/// Creates the error for a link that the kernel failed to create. `module` is the driver for that link type.
pub(super) fn creation_error(operation: &'static str, module: &'static str, name: &str, source: io::Error) -> NetError {
    if is_errno(&source, Errno::EOPNOTSUPP) {
        return NetError::MissingModule(module);
    }
    netlink_error(operation, name, source)
}

/// Creates a netlink error that includes the operation and the object.
pub(super) fn netlink_error(operation: &'static str, object: &str, source: io::Error) -> NetError {
    NetError::Netlink { operation, object: object.to_owned(), source }
}
