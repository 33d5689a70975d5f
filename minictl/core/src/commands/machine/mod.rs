//! The commands that administer the Linux machine on which minictl runs. The crate `minictl-machine` implements them.
//!
//! Their arguments are defined here, so that every build of minictl has the same help, completion and usage errors. A
//! new command needs a variant of [`MachineCommand`], and a match arm in `minictl/machine/src/lib.rs`.

mod address;
mod local;
mod preflight;
mod setup;
mod store_restore;
mod switch_release;
mod uninstall;

use clap::Subcommand;

pub use address::Address;
pub use local::{DemoArgs, DownArgs, Store, UpArgs};
pub use preflight::PreflightArgs;
pub use setup::{InitArgs, JoinArgs, MachineArgs, PublishPolicy, machine_name};
pub use store_restore::{DEFAULT_REVISION_BUMP, StoreRestoreArgs};
pub use switch_release::SwitchReleaseCommand;
pub use uninstall::UninstallArgs;

/// The default root directory for all data on a machine.
pub const DATA_DIR: &str = "/var/lib/minipod";

/// A top-level command that administers this machine.
#[derive(Debug, Subcommand)]
pub enum MachineCommand {
    /// Create a cluster: run an API server, scheduler and node agent as services on this machine (requires root), or on
    /// another one with --ssh.
    Init(InitArgs),
    /// Join this machine (requires root), or another one with --ssh, to a cluster as a node or an API server.
    Join(JoinArgs),
    /// Check this machine's options, ports, disks and container support, and change nothing (requires root).
    Preflight(PreflightArgs),
    /// Remove minipod from this machine, including its pods and data (requires root).
    Uninstall(UninstallArgs),
    /// Start a local cluster in the background (requires root, except with --no-nodes).
    Up(UpArgs),
    /// Stop local clusters started by `up` or `demo --keep`.
    Down(DownArgs),
    /// Run a guided tour of pod features on a temporary local cluster (requires root).
    Demo(DemoArgs),
    /// Change the release of only this machine, as `upgrade` and install.sh do (requires root).
    #[command(subcommand)]
    SwitchRelease(SwitchReleaseCommand),
}
