//! Names, finds and creates the network interface (link) of a WireGuard device.

use std::io;

use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::{InfoKind, LinkAttribute, LinkInfo, LinkMessage};
use nix::errno::Errno;

use super::PublicKey;
use crate::links::{self, Link};
use crate::netlink::Netlink;
use crate::requests::{ignore_errno, is_errno};

/// The prefix of every device name.
pub(super) const NAME_PREFIX: &str = "mpw";

/// The link of a WireGuard device.
pub(super) struct DeviceLink {
    pub(super) index: u32,
    pub(super) name: String,
    alias: String,
    /// False for the TUN device of `wireguard-go`.
    pub(super) is_kernel: bool,
}

impl DeviceLink {
    fn of(response: RouteNetlinkMessage) -> Option<Self> {
        let RouteNetlinkMessage::NewLink(message) = &response else { return None };
        let is_kernel = message.attributes.iter().any(|attribute| {
            matches!(attribute, LinkAttribute::LinkInfo(infos) if infos.contains(&LinkInfo::Kind(InfoKind::Wireguard)))
        });
        let Link { index, name, alias, .. } = Link::of(response)?;
        Some(Self { index, name, alias, is_kernel })
    }
}

/// The name of a node's device. It is derived from the key, because `wireguard-go` names its socket after the device,
/// in a directory that all network namespaces of a machine share.
pub(super) fn name_for(key: PublicKey) -> String {
    format!("{NAME_PREFIX}{}", hex::encode(&key.0[..4]))
}

fn alias_for(bridge: &str) -> String {
    format!("WireGuard for {bridge}")
}

pub(super) fn named(netlink: &mut Netlink, name: &str) -> io::Result<Option<DeviceLink>> {
    match netlink.get(links::link_named(name)) {
        Err(error) if is_errno(&error, Errno::ENODEV) => Ok(None),
        response => response.map(DeviceLink::of),
    }
}

/// The devices of the node with this bridge, whatever their keys are.
pub(super) fn of_bridge(netlink: &mut Netlink, bridge: &str) -> io::Result<Vec<DeviceLink>> {
    let alias = alias_for(bridge);
    let all = netlink.dump(links::all_links())?.into_iter().filter_map(DeviceLink::of);
    Ok(all.filter(|link| link.alias == alias).collect())
}

/// Fails with EOPNOTSUPP if the kernel has no WireGuard. The kernel loads its module by itself.
pub(super) fn create_in_kernel(netlink: &mut Netlink, name: &str) -> io::Result<()> {
    let mut link = LinkMessage::default();
    let kind = LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Wireguard)]);
    link.attributes = vec![LinkAttribute::IfName(name.to_owned()), kind];
    netlink.call(RouteNetlinkMessage::NewLink(link), NLM_F_CREATE | NLM_F_EXCL)
}

/// Marks a new link as the device of this bridge. The link gets no IPv6 address, because router solicitations would
/// increase the counters of an idle device.
pub(super) fn label(netlink: &mut Netlink, link: &DeviceLink, bridge: &str) -> io::Result<()> {
    let alias = alias_for(bridge);
    if link.alias == alias {
        return Ok(());
    }
    ignore_errno(netlink.call(links::set_no_link_local(&link.name), 0), Errno::EAFNOSUPPORT)?;
    netlink.call(links::set_alias(&link.name, &alias), 0)
}
