//! The kernel's part in the sleep of workloads.
//!
//! | file | what it does |
//! |---|---|
//! | `queue.rs` | receives the packets that the kernel holds, and releases them |
//! | `ip_header.rs` | reads the addresses and ports of such a packet |
//! | `queue_rule.rs` | makes the rule that leads into that queue |
//! | `table.rs` | keeps the table that sees the use of pods, and holds the packets for those that rest |
//! | `ignored.rs` | makes the table's rules for the packets that are no use |
//! | `probes.rs` | tells the packets of probes from those of clients |
//! | `clients.rs` | reads who has used a pod, and when |

mod clients;
mod ignored;
mod ip_header;
mod probes;
mod queue;
pub(crate) mod queue_rule;
mod table;

pub use clients::use_of;
pub use ignored::{IgnoreRules, IgnoredTraffic};
pub use probes::PROBE_MARK;
pub use queue::{Packet, PacketQueue, PacketStage, PacketVerdict};
pub use table::{PodActivity, SleepRules, WatchedPods};
