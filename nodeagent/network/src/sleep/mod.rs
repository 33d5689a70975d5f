//! Network support for *sleep*: idle workloads are frozen or scaled to zero, and incoming traffic wakes them.
//!
//! | file | what it does |
//! |---|---|
//! | `queue.rs` | receives the packets that the kernel holds in NFQUEUE, and releases them |
//! | `ip_header.rs` | parses the addresses and ports of such a packet |
//! | `queue_rule.rs` | adds the rule that sends packets to that queue |
//! | `table.rs` | maintains the nftables table that tracks pod activity and queues packets for idle pods |
//! | `ignored.rs` | generates the rules for traffic that does not count as activity |
//! | `probes.rs` | distinguishes probe traffic from client traffic |
//! | `clients.rs` | reads which clients have used a pod, and when |

mod clients;
mod ignored;
mod ip_header;
mod probes;
mod queue;
pub(crate) mod queue_rule;
mod table;

pub use clients::activity_of;
pub use ignored::{IgnoreRules, IgnoredTraffic};
pub use probes::PROBE_MARK;
pub(crate) use probes::PROBE_MASK;
pub use queue::{Packet, PacketQueue, PacketStage, PacketVerdict};
pub use table::{PodActivity, SleepRules, WatchedPods};
