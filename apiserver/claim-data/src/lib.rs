//! Moves the data of claims between nodes, keeps standby copies, and makes and restores backups. `docs/design/data.md`
//! has the reasons.
//!
//! ```text
//!  cache ──▶ decide::agenda ──jobs──▶ runner ──▶ change | standby | backup | upkeep ──work──▶ agents
//! ```
//!
//! Only the leading API server runs jobs, and the bytes between two nodes pass through it. A job keeps its state in the
//! store, so another server can begin it again at any moment.
//!
//! | module | what it does |
//! |---|---|
//! | [`service`], `maintenance_service`, `image_recovery`, [`metrics`] | answer users |
//! | [`runner`] | starts and ends the jobs |
//! | `upkeep` | deletes spare copies, and creates the moves of drains and failovers |
//! | `change` | a VolumeMove or a VolumeRestore: gives claims another node or content |
//! | `backup`, `care` | the jobs of a backup plan, and of a destination |
//! | [`protect`] | their procedures |
//! | `standby`, `size` | renew the standby copies of some claims, and let their disks grow |
//! | `idle`, `idle_check`, `confirmations` | check the standby copies of volumes that do not change |
//! | `shelf`, `destination`, `lock` | open and lock the repositories of a BackupDestination |
//! | `cluster`, `agent`, `setback` | the jobs' access to the store and to nodes, and their errors |
//! | [`slots`], [`named_locks`] | limit the jobs that work at once, and keep them apart |
//! | `future_pods` | the pods that a workload would make for a claim |
//! | [`decide`] | the decisions, without I/O |
#![forbid(unsafe_code)]

mod backup;
mod change;
mod cluster;
mod cluster_destination;
mod confirmations;
pub mod decide;
mod destination;
mod error;
mod future_pods;
mod housekeeping;
mod idle;
mod idle_check;
mod image_recovery;
mod lock;
mod maintenance;
mod maintenance_service;
pub mod metrics;
pub mod named_locks;
mod node_task;
pub mod protect;
pub mod runner;
pub mod service;
mod size;
pub mod slots;
mod standby;

pub use cluster::Cluster;
pub use housekeeping::remove_spares_of_deleted;
