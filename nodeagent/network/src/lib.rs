//! The pod network of this node: a bridge, a veth pair and an address for each pod, routes to the pods of other nodes,
//! and masquerade (source NAT) for packets that leave the pod network.
//!
//! # Entry points
//!
//! - [`Network`] sets up the node's side and connects pods to it.
//! - [`encryption`] has the keys and stages with which [`Network`] encrypts the packets between nodes.
//! - [`ServiceRules`] makes the packet rules for Services.
//! - [`PolicyRules`] makes those for NetworkPolicies, from [`KnownPolicies`].
//! - [`sleep`] sees the use of pods, and holds packets while a workload wakes.
//! - [`NetworkChanges`] reports that somebody has changed the node's links, addresses or routes.
//! - [`virtual_ip`] elects the holders of the addresses that move between the nodes.
//! - [`files`] makes a pod's `hosts`, `hostname` and `resolv.conf`.
//! - [`remove_from_machine`] removes the network of a stopped agent.
//! - [`Netns`] runs code in another network namespace.
//!
//! # Tasks
//!
//! Each [`Network`] has one thread, `veth-reaper`. It removes the veth pairs of ended pods that the kernel has not
//! removed. On a node with WireGuard, a second thread keeps the encrypted paths. Everything else runs only when the
//! agent calls it. That includes the regular repairs and the probes of plain paths.
//!
//! # Namespaces
//!
//! Everything is in the network namespace in which [`Network::open`] ran. So several agents can share a machine when
//! each has a namespace of its own.
#![forbid(unsafe_code)]

mod changes;
mod cidr;
mod conntrack;
mod echo;
pub mod encryption;
mod error;
pub mod files;
mod firewall;
mod host_firewall;
mod inspect;
mod ipam;
mod links;
mod netlink;
mod netns;
mod network;
mod nfnetlink;
mod nodes;
mod path_mtu;
mod policies;
mod ports;
mod programs;
mod reachability;
mod requests;
mod route_table;
mod routes;
mod services;
pub mod sleep;
mod sysctls;
mod unencrypted_mtu;
mod uplink;
pub mod virtual_ip;

pub use changes::NetworkChanges;
pub use cidr::{Cidr, mac_of};
pub use error::NetError;
pub use firewall::{ApiForward, DNS_PORT, NAMESERVER};
pub use inspect::Attachment;
pub use netns::Netns;
pub use network::{NetConfig, Network, PodNetwork, ProbeOutcome, is_veth_name, remove_from_machine, veth_names};
pub use nodes::OtherNode;
pub use policies::{Isolation, KnownPolicies, PolicyPlan, PolicyRules};
pub use ports::{PortMapping, Protocol};
pub use reachability::Reachability;
pub use routes::{NodeRoute, Tunnel};
pub use services::{ServiceChanges, ServiceExclusions, ServiceHealth, ServiceRules, WaitingPort, WaitingPorts};
pub use uplink::source_without_vpn;

#[cfg(test)]
mod tests;
