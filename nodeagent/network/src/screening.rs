//! *Screening* makes published ports obey the host firewall, without reading its rules. A node would normally rewrite a
//! published port's destination before routing, so that the firewall never sees an incoming connection. Instead:
//!
//! 1. [`screen_chain`] leaves the first packet of an outside client unchanged, and marks it.
//! 2. The packet meets the firewall, as if a program listened on the port.
//! 3. If the firewall admits it, the chain `admitted` sends a copy through a veth pair, and drops the original.
//! 4. The copy enters at the other end, where it is not screened, and gets its destination rewritten.
//!
//! All later packets match the connection, and are forwarded directly. No process takes part. Without this table, step
//! 3 is missing and the ports are closed.
//!
//! The table also gives outside clients that come through another node the address [`OUTSIDE_CLIENT`], and counts the
//! firewall's [`refusals`].

pub(crate) mod refusals;

use std::net::Ipv4Addr;
use std::{fs, io};

use minipod_proto::publishing::OUTSIDE_CLIENT;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::RouteNetlinkMessage;
use nix::errno::Errno;

use crate::netlink::Netlink;
use crate::requests::{delete_link_named, find_link, ignore_errno};
use crate::routes::tunnel_name;
use crate::{Cidr, firewall, links};

/// The name suffix of the table.
pub(crate) const TABLE: &str = "_screening";
/// The name of the chain that [`screen_chain`] defines.
pub(crate) const CHAIN: &str = "screen";

/// A packet mark bit: the packet is for a published port, and on its way to the firewall.
const SCREENED_MARK: u32 = 0x0800_0000;
/// A connection mark bit: an outside client has opened it, and the firewall has admitted it.
pub(crate) const ADMITTED_MARK: u32 = 0x0800_0000;
/// A connection mark bit: an outside client has opened it to an address that the machine does not have. The
/// firewall's forward rules decide about it.
pub(crate) const ROUTED_MARK: u32 = 0x2000_0000;
/// After every firewall, and before the kernel confirms the connection.
const AFTER_FIREWALLS: i32 = 1_000_000;

/// The sending end resolves no addresses, so any next hop will do.
const NEXT_HOP: Ipv4Addr = Ipv4Addr::new(169, 254, 76, 54);
/// Reverse path filtering drops all that arrives on a link without an address. Other programs ignore a loopback one.
const RECEIVER_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 76, 0, 1);
const LOOSE_PATH_FILTER: &str = "2";

/// The names of the veth pair's ends: the one that takes a copy, and the one at which it arrives.
pub(crate) fn link_names(bridge: &str) -> [String; 2] {
    // A link's name has at most 15 bytes.
    ["o", "i"].map(|end| format!("{}-{end}", bridge.get(..13).unwrap_or(bridge)))
}

/// Matches a packet unless it is from the machine itself, a pod or another node over minipod's links, or was admitted.
pub(crate) fn from_outside(bridge: &str) -> String {
    let [_, receiver] = link_names(bridge);
    let inside = [bridge, "lo", "mpw*", &tunnel_name(bridge), &receiver].map(|name| format!(r#"iifname != "{name}""#));
    format!("meta iif != 0 {}", inside.join(" "))
}

/// The chain to which a NAT chain jumps before it forwards a published port. It returns for clients that need no
/// screening.
pub(crate) fn screen_chain(bridge: &str) -> String {
    let outside = from_outside(bridge);

    format!(
        "    chain {CHAIN} {{
        {outside} fib daddr type local meta mark set meta mark | {SCREENED_MARK} accept
        {outside} ct mark set ct mark | {ROUTED_MARK}
    }}
"
    )
}

/// The rules with which a node hides an outside client from a pod on another node, which must reply through this one.
/// The first address of a node's range belongs to no pod, so the other node recognises it. Only WireGuard carries that
/// address to a pod on the host network.
pub(crate) fn source_rules(pods: Cidr, cluster: Cidr) -> String {
    let outside = format!("ct mark & {} != 0", ADMITTED_MARK | ROUTED_MARK);
    let hidden = format!("snat to {}", pods.base);

    format!(r#"{outside} ip daddr {cluster} {hidden}; {outside} oifname "mpw*" {hidden}"#)
}

/// Chain `returned`: the copy has the flag "don't fragment", but a datagram may have arrived in fragments.
///
/// Chains `before_policies` and `after_policies`: NetworkPolicies see the client as the pod will.
///
/// Chain `stray_replies`: a firewall's refusal quotes the client's packet, and would leave for the internet unencrypted.
/// `before_policies` has the same rule for forwarded packets, which saves them a base chain.
///
/// Chain `outside_client_of_host`: does the work of `outside_client` for a pod on the host network.
fn rules(bridge: &str, pods: Cidr, monitoring: Cidr) -> String {
    let table = firewall::table_name(bridge) + TABLE;
    let [sender, receiver] = link_names(bridge);
    let host_mask = Ipv4Addr::from_bits(pods.last().to_bits() ^ pods.base.to_bits());
    let counting = refusals::counting_rules(bridge);
    // The probes of the pod network have such an address too, but at both ends.
    let is_hidden =
        format!(r#"ct state new oifname "{bridge}" ct status & dnat == 0 ip daddr & {host_mask} != 0.0.0.0"#);

    format!(
        r#"table ip {table}
flush table ip {table}
table ip {table} {{
{counting}    chain admitted {{
        type filter hook input priority {AFTER_FIREWALLS}; policy accept;
        meta mark & {SCREENED_MARK} == 0 return
        meta mark set meta mark ^ {SCREENED_MARK} dup to {NEXT_HOP} device "{sender}"
        drop
    }}
    chain returned {{
        type filter hook prerouting priority mangle; policy accept;
        iifname != "{receiver}" return
        ct mark set ct mark | {ADMITTED_MARK}
        meta l4proto udp ip frag-off set 0
    }}
    chain before_policies {{
        type filter hook forward priority -1; policy accept;
        ip daddr {OUTSIDE_CLIENT} drop
        {is_hidden} ip saddr & {host_mask} == 0.0.0.0 ip saddr set {OUTSIDE_CLIENT}
    }}
    chain after_policies {{
        type filter hook forward priority 2; policy accept;
        {is_hidden} ip saddr {OUTSIDE_CLIENT} ip saddr set ct original ip saddr
    }}
    chain stray_replies {{
        type filter hook output priority filter; policy accept;
        ip daddr {OUTSIDE_CLIENT} drop
    }}
    chain outside_client {{
        type nat hook postrouting priority 97; policy accept;
        {is_hidden} ip saddr & {host_mask} == 0.0.0.0 snat to {OUTSIDE_CLIENT}
    }}
    chain outside_client_of_host {{
        type nat hook input priority 97; policy accept;
        iifname "mpw*" ip saddr != {monitoring} ip saddr & {host_mask} == 0.0.0.0 snat to {OUTSIDE_CLIENT}
    }}
}}
"#
    )
}

/// Creates the veth pair and the table, or repairs them. The nodes probe their WireGuard paths from `monitoring`.
///
/// # Errors
/// An error from netlink or nft.
pub(crate) fn install(bridge: &str, pods: Cidr, monitoring: Cidr) -> io::Result<()> {
    let [sender, receiver] = link_names(bridge);
    let netlink = &mut Netlink::open()?;
    ignore_errno(netlink.call(links::create_loop(&sender, &receiver), NLM_F_CREATE | NLM_F_EXCL), Errno::EEXIST)?;

    for name in [&sender, &receiver] {
        let link = find_link(netlink, name).map_err(io::Error::other)?.ok_or(Errno::ENODEV)?;
        ignore_errno(netlink.call(links::set_no_link_local(name), 0), Errno::EAFNOSUPPORT)?;
        netlink.call(links::set_up(link.index), 0)?;

        if *name == receiver {
            let address = links::host_address(link.index, RECEIVER_ADDRESS);
            netlink.call(RouteNetlinkMessage::NewAddress(address), NLM_F_CREATE | NLM_F_REPLACE)?;
        }
    }

    // The way back to the client is through another link.
    let filter = format!("/proc/sys/net/ipv4/conf/{receiver}/rp_filter");
    if fs::read_to_string(&filter)?.trim() != LOOSE_PATH_FILTER
        && let Err(error) = fs::write(&filter, LOOSE_PATH_FILTER)
    {
        tracing::warn!(filter, %error, "strict reverse path filtering would close the published ports");
    }

    firewall::nft(&rules(bridge, pods, monitoring)).map_err(|error| {
        io::Error::other(format!("published ports are closed; they need the kernel module nft_dup_ipv4: {error}"))
    })
}

/// Removes what [`install`] has created.
///
/// # Errors
/// An error from netlink or nft.
pub(crate) fn remove(bridge: &str) -> io::Result<()> {
    let [sender, _] = link_names(bridge);
    delete_link_named(&mut Netlink::open()?, &sender).map_err(io::Error::other)?;

    firewall::nft(&firewall::delete_table(&(firewall::table_name(bridge) + TABLE)))
}
