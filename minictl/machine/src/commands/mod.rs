//! The commands that administer this machine. Each has a file or directory with its `run` function. Their arguments are
//! in [`minictl_core::commands::machine`].

pub mod demo;
pub mod down;
pub mod init;
pub mod join;
mod join_publishing;
mod join_renamed;
mod join_server;
mod membership;
pub mod preflight;
pub mod recover;
pub mod release;
pub mod store_restore;
pub mod uninstall;
pub mod up;
