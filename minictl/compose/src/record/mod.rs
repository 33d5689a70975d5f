//! The record of a project's last good `up`: its files, and each service's volumes, digests, ports and dependencies.
//! Commands that run without the Compose files rely on it.
//!
//! [`mod@format`] defines it, [`entries`] derives it from a plan, and [`store`] keeps it in the cluster. [`order`]
//! decides in which order the services stop.

mod entries;
mod format;
mod order;
mod store;
#[cfg(test)]
mod tests;

pub use entries::{of_groups, openings, persistent_mounts};
pub use format::{MountSource, PersistentMount, ProjectRecord, StartCondition};
pub use order::stop_order;
pub use store::{read, update};
