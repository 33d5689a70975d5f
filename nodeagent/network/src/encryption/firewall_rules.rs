//! Generates the nftables chains for WireGuard encryption between nodes. They are part of the node agent's main table,
//! and depend on the *stage* that the cluster has reached in enabling encryption.
//!
//! The routes decide that a packet is encrypted, and these chains make the exceptions. So a node without the chains
//! encrypts more packets, and never fewer. Only packets to the address of a node get a mark for routing.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::Stage;
use super::boundary::Boundary;
use super::peer::MONITORING_RANGE;
use crate::firewall::set_of;
use crate::host_firewall::SERVICE_MARK;
use crate::{ApiForward, Cidr};

/// A packet mark bit: the packet goes to a node's address unencrypted. Like the next two bits, it is not used by
/// kube-proxy, Tailscale or the agent's probes.
pub(super) const UNENCRYPTED_MARK: u32 = 0x1000_0000;
/// A packet mark bit: the packet goes to a node's address through the WireGuard device. As a connection mark bit, it
/// means that the connection has taken that route.
pub(super) const DEVICE_MARK: u32 = 0x0200_0000;
/// A connection mark bit: the connection arrived through the WireGuard device.
pub(super) const ARRIVED_MARK: u32 = 0x0400_0000;

/// The inputs of the chains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EncryptionRules {
    /// Confines pod and cluster IP traffic to minipod's interfaces. Its firewall rules apply in encryption stage `On`.
    /// Before that, other nodes may still send unencrypted packets.
    pub(super) boundary: Option<Boundary>,
    pub(super) stage: Stage,
    pub(super) bridge: String,
    /// The name of the WireGuard device.
    pub(super) device: String,
    pub(super) pod_cidr: Cidr,
    pub(super) cluster_cidr: Cidr,
    /// This node's InternalIP.
    pub(super) address: Option<Ipv4Addr>,
    /// The machine's address into which a router translates the InternalIP (1:1 NAT).
    pub(super) private_address: Option<Ipv4Addr>,
    /// The InternalIPs of the other nodes, and the virtual IPs.
    pub(super) nodes: BTreeSet<Ipv4Addr>,
    /// If false, any address outside of `nodes` may belong to a node too.
    pub(super) knows_nodes: bool,
}

impl EncryptionRules {
    /// Whether the rules keep other machines from pod IPs and cluster IPs.
    pub(crate) fn has_boundary(&self) -> bool {
        self.stage == Stage::On && self.boundary.is_some()
    }

    /// The first rules of the masquerading chain. Pods keep their addresses, and the machine's connections get the
    /// bridge's address.
    pub(crate) fn source_rules(&self) -> String {
        let Self { device, pod_cidr, .. } = self;
        let gateway = pod_cidr.gateway();
        format!(
            r#"        oifname "{device}" ip saddr {pod_cidr} return
        oifname "{device}" ip saddr != {MONITORING_RANGE} fib saddr type local snat to {gateway}
"#
        )
    }

    /// The commands that add the chains to a table whose chains are empty.
    ///
    /// Chain `wg_arriving`: the addresses used for path monitoring, and in encryption stage `On` the addresses of other
    /// nodes' pods, come only from the device. For a machine behind 1:1 NAT, this chain and `wg_leaving` do the
    /// router's work on packets that the router could not see.
    ///
    /// Chain `wg_choice`: the reply to a client of a node port returns on the route by which the request arrived. A TCP
    /// connection stays on the route on which it started, because its sender's address differs between the two routes.
    /// An ICMP error quotes a packet, so it is encrypted if that packet was.
    ///
    /// Chain `wg_prerouting`: packets that only pass through the machine stay as they are.
    ///
    /// Chain `wg_output`: the machine's own connections are encrypted if a Service has chosen their destination.
    ///
    /// In both chains, pods and Services open no connection to another machine while the nodes are unknown. And the API
    /// calls of pods, which use TLS, take the same route as the agent's, which needs no agent on the server's machine.
    ///
    /// Chain `wg_forward`: a peer cannot use this node as an exit node, and a pod of a relay cannot impersonate other
    /// nodes.
    ///
    /// Chain `wg_leaving`: in encryption stage `On`, it drops the packets that deleted routing rules would let out.
    pub(crate) fn commands(&self, table: &str, api: Option<ApiForward>) -> String {
        let Self { stage, bridge, device, pod_cidr, cluster_cidr, .. } = self;
        // Rules for a later stage are commented out.
        let from = |first: Stage| if *stage >= first { "" } else { "# " };
        let sending = from(Stage::Sending);
        let on = from(Stage::On);
        let mut to_private = String::new();
        let mut to_public = String::new();
        if let Some((public, private)) = self.address.zip(self.private_address) {
            to_private = format!(r#"iifname "{device}" ip daddr {public} ip daddr set {private}"#);
            to_public =
                format!("ct direction reply ct mark & {ARRIVED_MARK} != 0 ip saddr {private} ip saddr set {public}");
        }
        let nodes = set_of(&self.nodes).map(|all| format!("add element ip {table} nodes {all}\n")).unwrap_or_default();
        let plain = format!("meta mark set meta mark | {UNENCRYPTED_MARK} accept");
        let encrypt = format!("meta mark set meta mark | {DEVICE_MARK} accept");
        let inside = format!(r#"{{ "{bridge}", "{device}" }}"#);
        let secret = format!(r#"{{ "{device}", "lo" }}"#);
        let either_mark = DEVICE_MARK | ARRIVED_MARK;
        let mut unknown = String::new();
        let mut api_call = String::new();
        let mut api_accept = String::new();
        if !self.knows_nodes && *stage >= Stage::Sending {
            let new = format!("ct status & confirmed == 0 ip daddr != {cluster_cidr} ip daddr != @nodes");
            let senders = [format!("ip saddr {pod_cidr}"), format!("ct status dnat meta mark & {SERVICE_MARK} != 0")];
            unknown = senders.map(|sender| format!("{new} {sender} fib daddr type != local drop")).join("; ");
        }
        if let Some(api) = api.filter(|api| api.is_used_by_agent) {
            let new = format!("ct status & confirmed == 0 ct original ip daddr {}", api.service.ip());
            (api_call, api_accept) = (format!("{new} {plain}"), format!("{new} accept"));
        }

        let boundary = if *stage == Stage::On { self.boundary.as_ref() } else { None };
        let ingress = boundary.map(Boundary::ingress_chains).unwrap_or_default();
        let egress = boundary.map(Boundary::egress_rules).unwrap_or_default();
        format!(
            r#"table ip {table} {{
    set nodes {{ type ipv4_addr; }}
    {ingress}
    chain wg_arriving {{
        type filter hook prerouting priority raw; policy accept;
        {to_private}
        iifname {secret} accept
        ip saddr {MONITORING_RANGE} ip daddr {MONITORING_RANGE} drop
        {on}iifname != "{bridge}" ip saddr {cluster_cidr} fib saddr . iif oif missing drop
    }}
    chain wg_choice {{
        ct state related ct mark & {either_mark} != 0 {encrypt}
        ct direction reply ct status dnat ct mark & {ARRIVED_MARK} == 0 {plain}
        ct direction reply accept
        ct mark & {DEVICE_MARK} != 0 {encrypt}
        ct status snat meta l4proto {{ tcp, sctp }} {plain}
    }}
    chain wg_prerouting {{
        type filter hook prerouting priority -90; policy accept;
        iifname "{device}" ct direction original ct mark set ct mark | {ARRIVED_MARK}
        {on}iifname != {secret} ct direction reply ct mark & {DEVICE_MARK} != 0 drop
        {unknown}
        ip daddr != @nodes accept
        {api_call}
        iifname != {inside} ct status & dnat == 0 {plain}
        goto wg_choice
    }}
    chain wg_output {{
        type route hook output priority -90; policy accept;
        ip daddr {MONITORING_RANGE} oifname != {secret} ct mark & {ARRIVED_MARK} != 0 drop
        {unknown}
        ip daddr != @nodes accept
        {api_call}
        {sending}ct status & (dnat | confirmed) == dnat {encrypt}
        goto wg_choice
    }}
    chain wg_forward {{
        type filter hook forward priority filter; policy accept;
        ct status dnat accept
        iifname "{bridge}" oifname "{device}" ip saddr != {pod_cidr} drop
        iifname "{device}" oifname != {inside} ip daddr != {cluster_cidr} drop
        {on}ct direction reply accept
        {on}iifname != {inside} oifname {inside} ip saddr != {cluster_cidr} drop
    }}
    chain wg_leaving {{
        type filter hook postrouting priority 110; policy accept;
        {egress}
        {to_public}
        oifname "{device}" tcp flags syn tcp option maxseg size set rt mtu
        oifname "{device}" ip daddr @nodes ct direction original ct mark set ct mark | {DEVICE_MARK}
        {api_accept}
        {on}oifname {secret} accept
        {on}ct direction original ct mark & {DEVICE_MARK} != 0 drop
        {on}ip daddr @nodes ct status & (dnat | confirmed) == dnat drop
        {on}ip daddr @nodes ct status & confirmed == 0 ct original ip saddr {pod_cidr} drop
    }}
}}
flush set ip {table} nodes
{nodes}"#
        )
    }
}

/// The commands that remove the chains, if the table has them. They must be empty.
pub(super) fn removal(table: &str) -> String {
    let chains = ["arriving", "boundary", "outside", "unmark", "prerouting", "output", "choice", "forward", "leaving"]
        .map(|name| format!("add chain ip {table} wg_{name}\ndelete chain ip {table} wg_{name}\n"));
    format!("{}add set ip {table} nodes {{ type ipv4_addr; }}\ndelete set ip {table} nodes\n", chains.concat())
}
