//! `upgrade`: upgrades the cluster's machines.

use clap::Subcommand;

use crate::connection::Connection;
use crate::error::CliError;
use crate::upgrade_notes::{self, NotesArgs};

#[derive(Debug, Subcommand)]
pub enum UpgradeCommand {
    /// Show the upgrade or downgrade notes that concern this cluster.
    Notes(NotesArgs),
}

pub async fn run(connection: &Connection, command: &UpgradeCommand) -> Result<(), CliError> {
    match command {
        UpgradeCommand::Notes(args) => upgrade_notes::run(connection, args).await,
    }
}
