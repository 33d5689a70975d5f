//! Creates, verifies and deletes backups. Restores are in `change`, and the repository format is `minipod_backup`.
//!
//! | module | purpose |
//! |---|---|
//! | [`logic`] | what a backup saves, its retention and its verification, behind traits for all I/O |
//! | `io` | runs the jobs of a backup plan on the real cluster |
//! | `destination` | opens, locks and surveys the repositories of a BackupDestination |
//! | `maintenance` | the daily job of a BackupDestination |
//! | `saved_objects` | the API objects in a backup, and their migration for a restore |
//! | `tenancy` | which backups a user may see |

pub(crate) mod destination;
pub(crate) mod io;
pub mod logic;
pub(crate) mod maintenance;
pub(crate) mod saved_objects;
mod tenancy;
