//! The API server's controller for the data in PVCs. It moves volumes between nodes,
//! replicates them to *standby copies* on a second node, and creates and restores backups. See `docs/design/data.md`
//! for the design.
//!
//! ```text
//!  cache ──▶ decide::agenda ──jobs──▶ runner ──▶ change | standby | backup | housekeeping ──tasks──▶ agents
//! ```
//!
//! Only the leader among the API servers runs jobs, and data between two nodes passes through it. Jobs keep their state
//! in the datastore, so another server can restart them at any point.
//!
//! | module | purpose |
//! |---|---|
//! | [`service`], `maintenance_service`, `image_recovery`, `host_path_locator` | gRPC services |
//! | [`orphans`] | finds and deletes volume data that no PVC owns |
//! | [`recoverability`], `survey` | the gRPC service behind `minictl backup status`, and what it reads from destinations |
//! | [`metrics`] | metrics |
//! | `transfer` | the gRPC service that imports and exports volumes |
//! | [`runner`] | starts and cancels jobs |
//! | `housekeeping` | deletes leftover copies, and creates the moves for drains and failovers |
//! | `change` | performs a VolumeMove or VolumeRestore |
//! | `backup`, `maintenance` | the jobs of a backup plan, and of a BackupDestination |
//! | [`protect`] | the backup, retention and verification logic behind them |
//! | `standby`, `size` | sync standby copies, and expand their disks |
//! | `idle`, `idle_check`, `confirmations` | check the standby copies of volumes that do not change |
//! | `health` | records damage in volumes and their standby copies |
//! | `cluster_destination`, `destination`, `lock` | open and lock the repositories of a BackupDestination |
//! | `cluster`, `node_task`, `error` | access to the datastore and to nodes, and the error type |
//! | [`slots`], [`named_locks`] | concurrency limits and mutual exclusion for jobs |
//! | `host_paths` | checks the use of the host paths that a PVC stands for |
//! | `future_pods` | predicts the pods that will use a PVC |
//! | [`decide`] | decision logic, without I/O |
#![forbid(unsafe_code)]

mod backup;
mod change;
mod cluster;
mod cluster_destination;
mod compat;
mod confirmations;
pub mod decide;
mod deleted_volumes;
mod destination;
mod error;
mod future_pods;
mod health;
mod host_path_locator;
mod host_paths;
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
pub mod orphans;
pub mod protect;
pub mod recoverability;
pub mod runner;
pub mod service;
mod size;
pub mod slots;
mod standby;
mod survey;
mod tenancy;
mod transfer;

pub use cluster::Cluster;
pub use deleted_volumes::deleted_volume_record;
pub use housekeeping::remove_spares_of_deleted;
