//! Chaos tests of volume moves, backups and standby promotions (failovers to a volume's replica). In each round, one
//! PersistentVolumeClaim is paused at each step of the operation, and a single disruption hits all of them. The letters
//! are invariants of `docs/development/chaos.md`.
//!
//! | file | what it does |
//! |---|---|
//! | `moves.rs`, `backups.rs`, `promotions.rs` | the rounds; `backups.rs` checks that backups restore (L) |
//! | `failing_disks.rs` | the rounds in which a disk turns read-only or loses its page cache |
//! | `victims.rs` | the disruptions, with `disk.rs` |
//! | `operations.rs`, `steps.rs` | start operations, and pause them at a step |
//! | `writers.rs` | the PVCs and their pods, which run `writer.sh` |
//! | `write_history.rs` | checks for a single writer (N) and for unreported data loss (F) |
//! | `copies.rs` | checks that a complete copy remains on some disk (K) |

pub mod backups;
mod copies;
mod disk;
pub mod failing_disks;
pub mod moves;
mod operations;
pub mod promotions;
mod steps;
mod victims;
mod write_history;
mod writers;

use self::disk::SmallDisk;
use self::victims::Victim;
use crate::disruptions::Disruption;
use crate::run::{Run, Setup};

/// For the tests that disrupt no API server.
pub const ONE_SERVER: Setup = Setup { servers: 1, ..TWO_NODES };
/// With two nodes, the standby copy is always on the other one.
pub const TWO_NODES: Setup = Setup { nodes: 2, ..THREE_NODES };
pub const THREE_NODES: Setup = Setup { schedulers: 1, has_failpoints: true, is_for_claims: true, ..Setup::USUAL };

/// Each node's whole data directory is on a disk of its own, which is full during an operation.
pub async fn full_disks(run: &mut Run) {
    for node in run.nodes.clone() {
        run.inject(&Disruption::PowerOff(node.clone()));
        SmallDisk::mount(&run.slot().node_data_dir(run.machine(&node)));
    }

    run.heal();
    let mut disks = vec![Victim::ReceiverDisk, Victim::SenderDisk];
    disks.truncate(victims::rounds_wanted(1));
    moves::rounds(run, &disks).await;
    if disks.len() > 1 {
        backups::rounds(run, &disks).await;
        promotions::rounds(run, &[Victim::ReceiverDisk]).await;
    }
}
