//! The node agent's pod networking, which does the work of a CNI plugin and of kube-proxy: a bridge, a veth pair and an
//! address for each pod, routes to the pods of other nodes, and masquerading (source NAT) for packets that leave the
//! pod network.
//!
//! # Entry points
//!
//! - [`Network`] sets up the node's side and connects pods to it.
//! - [`encryption`] has the WireGuard keys and stages with which [`Network`] encrypts traffic between nodes.
//! - [`ServiceRules`] programs the nftables rules for Services.
//! - [`PolicyRules`] programs those for NetworkPolicies, from [`KnownPolicies`].
//! - [`sleep`] tracks the network activity of pods, and holds packets while an idle workload wakes up.
//! - [`PodProber`] probes DNS, the API and other nodes the way a pod reaches them.
//! - [`NetworkChanges`] reports changes to the node's links, addresses and routes.
//! - [`virtual_ip`] elects the node that owns each virtual IP.
//! - [`files`] generates a pod's `hosts`, `hostname` and `resolv.conf`.
//! - [`add_docker_nameserver`] makes 127.0.0.11 answer in a pod.
//! - [`remove_from_machine`] removes the network of a stopped agent.
//! - [`requirements`] tests the tools and kernel features that all this needs.
//! - [`Netns`] runs code in another network namespace.
//!
//! # Internal modules
//!
//! | modules | purpose |
//! |---|---|
//! | `ipam`, `ports`, `inspect` | on-disk records of pod addresses and host ports |
//! | `nodes`, `routes`, `route_table`, `uplink` | routes to other nodes, direct or over VXLAN |
//! | `location` | the machine's addresses, and the router that identifies its site |
//! | `reachability`, `echo`, `path_mtu`, `unencrypted_mtu` | ICMP probes and path MTU discovery |
//! | `firewall`, `host_firewall`, `conntrack`, `sysctls` | nftables, iptables and kernel settings |
//! | `screening`, `blocked_ports` | make published ports obey the host firewall, and report those that it blocks |
//! | `table_handle` | notices that other software has deleted, emptied or replaced a table |
//! | `ipv6` | the pods' outgoing IPv6 connections |
//! | `netlink`, `nfnetlink`, `nftables`, `links`, `requests` | netlink sockets and messages |
//! | `cidr`, `error`, `programs` | address ranges, errors, and running external commands |
//!
//! # Threads
//!
//! Each [`Network`] has one thread, `veth-reaper`. It removes the veth pairs of terminated pods that the kernel has not
//! removed. On a node with WireGuard, a second thread monitors the encrypted paths. A [`PodProber`] has a thread that
//! responds to other nodes. Everything else runs only when the agent calls it, including the periodic repairs and the
//! probes of unencrypted paths.
//!
//! # Namespaces
//!
//! Everything is in the network namespace in which [`Network::open`] ran. So several agents can share a machine when
//! each has a namespace of its own.
#![forbid(unsafe_code)]

mod blocked_ports;
mod changes;
mod cidr;
mod conntrack;
mod docker_nameserver;
mod echo;
pub mod encryption;
mod error;
pub mod files;
mod firewall;
mod host_firewall;
mod inspect;
mod ipam;
mod ipv6;
mod links;
mod location;
mod netlink;
mod netns;
mod network;
mod nfnetlink;
mod nftables;
mod nodes;
mod path_mtu;
mod pod_probes;
mod policies;
mod ports;
mod programs;
mod reachability;
mod requests;
pub mod requirements;
mod route_table;
mod routes;
mod screening;
mod services;
mod shadowed;
pub mod sleep;
mod sysctls;
mod table_handle;
mod unencrypted_mtu;
mod uplink;
pub mod virtual_ip;

pub use changes::NetworkChanges;
pub use cidr::{Cidr, mac_of};
pub use docker_nameserver::add_docker_nameserver;
pub use error::NetError;
pub use firewall::{ApiForward, DNS_PORT, NAMESERVER};
pub use host_firewall::detection::FirewallSummary;
pub use inspect::Attachment;
pub use ipv6::Ipv6Report;
pub use location::{machine_addresses, router_hardware_address};
pub use netns::Netns;
pub use network::{NetConfig, Network, PodNetwork, ProbeOutcome, is_veth_name, remove_from_machine, veth_names};
pub use nodes::OtherNode;
pub use pod_probes::{PodProbeReport, PodProber};
pub use policies::{Isolation, KnownPolicies, PolicyPlan, PolicyRules, StaleConnections};
pub use ports::{PortMapping, Protocol};
pub use reachability::Reachability;
pub use routes::{NodeRoute, Tunnel};
pub use services::{Gap, ServiceChanges, ServiceExclusions, ServiceHealth, ServiceRules, WaitingPort, WaitingPorts};
pub use uplink::source_without_vpn;

#[cfg(test)]
mod repair_tests;
#[cfg(test)]
mod tests;
