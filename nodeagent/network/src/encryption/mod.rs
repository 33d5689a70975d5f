//! Encrypts the packets between nodes with WireGuard. docs/design/network.md has the reasons.
//!
//! | file | what it does |
//! |---|---|
//! | `stage.rs` | the stages between a plain and an encrypted network |
//! | `key.rs` | the node's key |
//! | `device/` | the WireGuard device, of the kernel or of wireguard-go |
//! | `peer.rs` | another node as WireGuard knows it, and the helper addresses |
//! | `paths/` | decides whether the path to a peer is direct or relayed |
//! | `keeper.rs` | the thread that keeps the device's peers and probes the paths |
//! | `saved.rs` | the node's knowledge of the cluster, on the disk |
//! | `plan.rs` | decides on the routes and rules of each stage |
//! | `boundary.rs` | the addresses whose packets use only minipod's interfaces, and the firewall rules for that |
//! | `ip_rules.rs` | the routing rules that lead into the agent's own tables |
//! | `packet_rules.rs` | writes the chains for nft |
//! | `link_settings.rs` | the device's addresses and MTU |
//! | `setup.rs` | gives the plan to the kernel, and removes everything again |
//! | `verdict.rs` | says whether other nodes can be reached, and the likely cause if not |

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
