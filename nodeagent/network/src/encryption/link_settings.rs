//! Configures the WireGuard device's addresses, MTU and sysctls. Settings that are already correct are not rewritten,
//! because each change would wake the node agent again.

use std::net::IpAddr;

use netlink_packet_route::address::AddressScope;

use super::Peer;
use super::device::Device;
use super::peer::{link_address, probe_address};
use crate::links::{self, Hop, Link};
use crate::netlink::Netlink;
use crate::requests::{self, netlink_error};
use crate::routes::LocalNode;
use crate::{Cidr, NetConfig, NetError, sysctls};

/// Bytes that WireGuard adds to a packet: 40 of IPv6, 8 of UDP and 32 of its own.
const OVERHEAD_BYTES: u32 = 80;
/// The MTU of Ethernet, in bytes.
const USUAL_LINK_MTU: u32 = 1500;

/// Gives the device exactly these addresses: the two addresses used for path monitoring (see `peer.rs`), and the
/// bridge's address. Masquerading picks an address of the outgoing link, but none with the scope `link`. So it picks
/// one whose replies are encrypted.
pub(super) fn set_addresses(netlink: &mut Netlink, device: &Device, pod_cidr: Cidr) -> Result<(), NetError> {
    let addresses = vec![
        (pod_cidr.gateway(), AddressScope::Universe),
        (link_address(pod_cidr), AddressScope::Link),
        (probe_address(pod_cidr), AddressScope::Link),
    ];
    requests::set_single_addresses(netlink, device.name(), device.index(), addresses)?;

    // A reply may take a different route than its request while encryption is being turned on or off, so the reverse
    // path filter is loose. A relay node forwards packets back into the device, and a redirect would quote them in
    // plaintext. The kernel sends redirects if `all` or the link enables them. The kernel's own WireGuard clears both
    // too.
    let name = device.name();
    for (link, parameter, value) in [(name, "rp_filter", 2), (name, "send_redirects", 0), ("all", "send_redirects", 0)]
    {
        if let Err(error) = sysctls::set_for_link(link, parameter, value) {
            tracing::debug!(%error, "a parameter of the WireGuard device stays as it is");
        }
    }

    Ok(())
}

/// Gives the device the MTU that fits the smallest link to the peers. The MTU is left unchanged while no link leads to
/// any peer.
pub(super) fn set_mtu(
    netlink: &mut Netlink,
    device: &Device,
    config: &NetConfig,
    local: &LocalNode,
    peers: &[Peer],
) -> Result<(), NetError> {
    let links = peers.iter().filter_map(|peer| peer.endpoints.iter().find_map(|end| link_to(netlink, local, end.ip())));
    let link_mtu = links.filter(|link| link.index != device.index()).map(|link| link.mtu).min();
    let Some(link_mtu) = link_mtu.or(peers.is_empty().then_some(USUAL_LINK_MTU)) else { return Ok(()) };
    let mtu = config.limit_mtu(link_mtu).saturating_sub(OVERHEAD_BYTES).min(config.pod_mtu());
    if local.links.get(&device.index()).is_some_and(|link| link.mtu == mtu) {
        return Ok(());
    }
    netlink.call(links::set_mtu(device.index(), mtu), 0).map_err(|e| netlink_error("set the MTU of", device.name(), e))
}

/// How the kernel would route a locally generated packet to this remote address.
pub(super) fn hop_to(netlink: &mut Netlink, address: IpAddr) -> Option<Hop> {
    Hop::of(&netlink.get(links::look_up_route(address)).ok()?).filter(|hop| !hop.is_local)
}

fn link_to<'a>(netlink: &mut Netlink, local: &'a LocalNode, address: IpAddr) -> Option<&'a Link> {
    local.links.get(&hop_to(netlink, address)?.link)
}
