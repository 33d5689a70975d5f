//! Confines a cluster without an uplink to this machine. Other addresses and all DNS servers are rejected and not
//! dropped, so that a client fails at once.
//!
//! The nodes keep their default route, because a process on a node needs a route to connect to a Service's address.
//! The rules are on this machine, where they know its current addresses and a node's firewall cannot remove them.

use std::net::IpAddr;

use minipod_component_base::ip;

use super::error::LocalError;
use super::firewall::{self, HostTable};
use super::process::DaemonCommand;
use super::slot::ClusterSlot;

const TABLE: HostTable = HostTable { family: "inet", purpose: "isolation" };
/// The group id of the control plane of cluster 0. Distributions create no groups here: the range is above that of
/// `groupadd`, and below that of systemd's dynamic users.
const FIRST_GROUP: u32 = 61_000;
/// A proxy on this machine would relay a daemon's requests to the outside.
const PROXY_VARIABLES: [&str; 6] = ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "http_proxy", "https_proxy", "all_proxy"];
/// With this flag, a node's DNS server knows only the cluster's names, and pods get none of this machine's settings.
pub(super) const AGENT_FLAG: &str = "--resolv-conf=/dev/null";

/// Installs the rules for a cluster with `nodes` nodes. Call it before the first daemon starts.
pub(super) fn create(slot: &ClusterSlot, nodes: usize) -> Result<(), LocalError> {
    let link = slot.host_link();
    let group = control_plane_group(slot);
    let pods = slot.cluster_cidr();

    // The hooks precede NAT, so a port that Docker publishes counts as one of this machine. A packet for a pod gets
    // here while its node lacks the route, and must be retransmitted. The control plane may answer any TCP client.
    let chains = format!(
        "chain nodes {{
            type filter hook prerouting priority raw; policy accept;
            iifname \"{link}\" ip daddr {pods} drop
            iifname \"{link}\" goto confine
        }}
        chain control_plane {{
            type filter hook output priority raw; policy accept;
            oifname \"{link}\" accept
            tcp flags & (syn | ack) != syn accept
            meta skgid {group} goto confine
        }}
        chain confine {{
            meta l4proto {{ tcp, udp }} th dport 53 goto refuse
            fib daddr type {{ local, broadcast, multicast }} accept
            goto refuse
        }}
        chain refuse {{
            meta l4proto tcp reject with tcp reset
            reject
        }}"
    );
    TABLE.load(slot, &chains)?;

    (0..nodes).try_for_each(|index| prepare_node(slot, index))
}

/// Makes a node itself reject what is not TCP. This machine sends only one ICMP error a second, so most such packets
/// would time out there. The node's limit is its own, and is turned off.
pub(super) fn prepare_node(slot: &ClusterSlot, index: usize) -> Result<(), LocalError> {
    let gateway = slot.gateway();
    let mut reachable = vec![gateway.to_string(), slot.cluster_cidr()];
    reachable.extend(ip::interface_addresses().into_iter().filter(IpAddr::is_ipv4).map(|own| own.to_string()));
    let accepts: Vec<String> = reachable.iter().map(|address| format!("ip daddr {address} accept")).collect();

    let leaves = format!("meta l4proto != tcp ct state new rt ip nexthop {gateway} goto confine");
    let rules = format!(
        "table ip isolation {{
            chain confine {{ udp dport 53 reject; {}; reject; }}
            chain output {{ type filter hook output priority filter; {leaves}; }}
            chain forward {{ type filter hook forward priority filter; {leaves}; }}
        }}",
        accepts.join("; ")
    );
    firewall::load_in_node(slot, index, ("ipv4/icmp_ratemask", 0), &rules)
}

/// Subjects a daemon to the rules. The control plane shares this machine's network namespace, so that clients and
/// webhooks can use 127.0.0.1. The rules recognize it by its group.
pub(super) fn confine(slot: &ClusterSlot, command: &mut DaemonCommand) {
    command.hidden_variables = &PROXY_VARIABLES;
    if command.netns.is_none() {
        command.group = Some(control_plane_group(slot));
    }
}

/// Removes the cluster's rules from this machine.
pub(super) fn remove(slot: &ClusterSlot) -> Result<(), LocalError> {
    TABLE.remove(slot)
}

fn control_plane_group(slot: &ClusterSlot) -> u32 {
    FIRST_GROUP + u32::from(slot.number())
}
