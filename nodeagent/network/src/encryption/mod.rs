//! Encrypts the traffic between nodes with WireGuard. See docs/design/network.md for the design.
//!
//! | file | what it does |
//! |---|---|
//! | `stage.rs` | the stages in which a cluster turns encryption on or off |
//! | `key.rs` | the node's key pair |
//! | `device/` | the WireGuard device, in the kernel or in wireguard-go |
//! | `peer.rs` | a node as a WireGuard peer, and its addresses |
//! | `paths/` | decides whether the path to a peer is direct or relayed |
//! | `path_monitor.rs` | the thread that manages the device's peers and probes the paths |
//! | `saved.rs` | persists the node's view of the cluster |
//! | `plan.rs` | computes the routes and rules for each stage |
//! | `boundary.rs` | confines pod and cluster IP traffic to minipod's interfaces |
//! | `ip_rules.rs` | the policy routing rules that select the agent's routing tables |
//! | `firewall_rules.rs` | generates the nftables chains |
//! | `link_settings.rs` | the device's addresses and MTU |
//! | `setup.rs` | applies the plan to the kernel, and tears everything down |
//! | `diagnosis.rs` | reports whether other nodes are reachable, and the likely cause if not |

pub(crate) mod boundary;
pub(crate) mod device;
pub(crate) mod diagnosis;
pub(crate) mod firewall_rules;
pub(crate) mod ip_rules;
mod key;
mod link_settings;
pub(crate) mod path_monitor;
pub(crate) mod paths;
pub(crate) mod peer;
mod plan;
pub(crate) mod saved;
pub(crate) mod setup;
mod stage;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod traffic_tests;

pub use key::{NodeKey, PublicKey};
pub use peer::Peer;
pub use saved::{VIEW_FILE, saved_stage};
pub use stage::{EncryptionReport, Stage};
