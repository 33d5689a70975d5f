//! The commands that administer the Linux machine on which minictl runs. The crate `minictl-machine` implements them.
//!
//! Their arguments are defined here, so that every build of minictl has the same help, completion and usage errors. A
//! new command needs a variant of [`MachineCommand`], and a match arm in `minictl/machine/src/lib.rs`.

mod address;
mod local;
mod preflight;
mod recovery;
mod setup;
mod switch_release;
mod uninstall;

use clap::Subcommand;
use futures_util::future::LocalBoxFuture;

use crate::error::CliError;
pub use address::Address;
pub use local::{DemoArgs, DownArgs, Store, UpArgs};
pub use preflight::PreflightArgs;
pub use recovery::{DEFAULT_REVISION_BUMP, RecoverArgs, StoreRestoreArgs};
pub use setup::{InitArgs, JoinArgs, MachineArgs, PublishPolicy, machine_name};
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

/// What the client needs from the machine on which it runs.
pub trait Machine {
    /// Runs a top-level command.
    fn run<'a>(&self, command: &'a MachineCommand) -> LocalBoxFuture<'a, Result<(), CliError>>;

    /// Runs `backup recover`.
    fn recover<'a>(&self, options: &'a RecoverArgs) -> LocalBoxFuture<'a, Result<(), CliError>>;

    /// Runs `store restore`.
    fn restore_store(&self, options: &StoreRestoreArgs) -> Result<(), CliError>;

    /// Fails if the data of this machine's API server is missing, which explains why the server does not respond.
    fn require_server_data(&self) -> Result<(), CliError>;

    /// The name, or else the number, of each local cluster.
    fn local_cluster_names(&self) -> Vec<String>;
}

/// The machine of the portable client, which runs no part of a cluster.
pub struct ClientOnly;

impl Machine for ClientOnly {
    fn run<'a>(&self, _: &'a MachineCommand) -> LocalBoxFuture<'a, Result<(), CliError>> {
        Box::pin(async { Err(needs_linux()) })
    }

    fn recover<'a>(&self, _: &'a RecoverArgs) -> LocalBoxFuture<'a, Result<(), CliError>> {
        Box::pin(async { Err(needs_linux()) })
    }

    fn restore_store(&self, _: &StoreRestoreArgs) -> Result<(), CliError> {
        Err(needs_linux())
    }

    fn require_server_data(&self) -> Result<(), CliError> {
        Ok(())
    }

    fn local_cluster_names(&self) -> Vec<String> {
        Vec::new()
    }
}

fn needs_linux() -> CliError {
    CliError::failed(
        "this command needs Linux and a full installation of minipod, but this minictl is only the client",
        "run it on a Linux machine with minipod (docs/guides/install.md); init and join reach one with --ssh USER@HOST",
    )
}
