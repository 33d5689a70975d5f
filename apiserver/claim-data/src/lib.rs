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
//! | [`service`], [`metrics`] | answer users |
//! | [`runner`] | starts and ends the jobs |
//! | `upkeep` | deletes spare copies, and creates the moves of drains and failovers |
//! | `change` | a VolumeMove or a VolumeRestore: gives claims another node or content |
//! | `backup` | a backup plan |
//! | `standby` | renews the standby copies of some claims |
//! | `destination` | opens the repositories of a BackupDestination |
//! | `cluster`, `agent`, `setback` | the jobs' access to the store and to nodes, and their errors |
//! | [`decide`] | the decisions, without I/O |
#![forbid(unsafe_code)]

mod agent;
mod backup;
mod change;
mod cluster;
pub mod decide;
mod destination;
pub mod metrics;
pub mod runner;
pub mod service;
mod setback;
mod standby;
mod upkeep;

pub use cluster::Cluster;
pub use upkeep::remove_spares_of_deleted;
