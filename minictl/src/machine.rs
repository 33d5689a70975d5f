//! Connects the command tree to the commands that administer the machine on which minictl runs.

use futures_util::future::LocalBoxFuture;
use minictl_backup::RecoverArgs;
use minictl_core::commands::machine::{MachineCommand, StoreRestoreArgs};
use minictl_core::error::CliError;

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
