//! The releases that are installed on a Linux machine, in `/opt/minipod`. Agents and API servers use this crate to
//! serve `minictl upgrade`, and minictl uses it to switch between releases. See docs/design/upgrades.md.
//!
//! | module | purpose |
//! |---|---|
//! | `layout` | the directories, and the links that select a release |
//! | `report` | the record of the last switch |
//! | `keys` | saves the release keys of the cluster |
//! | `receive` | verifies and unpacks an uploaded release |
//! | `launch` | starts a switch in a systemd unit of its own |
//! | `serve` | handles the requests of `minictl upgrade` |
//! | `migrate` | closes the directories of `minictl up` to other users |
//! | [`notify`] | reports a daemon's health to systemd, where a switch reads it |
#![forbid(unsafe_code)]

mod error;
mod keys;
mod launch;
mod layout;
mod migrate;
pub mod notify;
mod receive;
mod report;
mod serve;
#[cfg(test)]
mod tests;

pub use error::InstallationError;
pub use launch::is_switch_running;
pub use layout::{INFO_FILE, Installation, Link, ROOT, read_info};
pub use migrate::close_local_clusters;
pub use report::is_final;
pub use serve::serve;
