//! `backup`: defines the places for backups, and creates, lists, restores and deletes backups.

mod create;
mod destination;
mod fetch;
mod place;
mod repository;
mod restore;

use std::time::SystemTime;

use clap::{Args, Subcommand};
use minipod_proto::v1::BackupName;

use crate::args::WideFormat;
use crate::connection::{self, Connection, ConnectionArgs};
use crate::console::{print, print_escaped, print_stderr};
use crate::error::CliError;
use crate::view::backups;
use repository::RepositoryArgs;

#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Define a place for backups: a directory of a node, or a bucket of S3. Only administrators may do this.
    Destination(destination::DestinationArgs),
    /// Back up the claims and objects of a namespace or of the whole cluster, now or by a schedule.
    Create(create::CreateArgs),
    /// List the backups, the oldest first.
    #[command(alias = "ls")]
    List(ListArgs),
    /// Bring back the claims and objects of a backup. Objects that exist stay as they are.
    Restore(restore::RestoreArgs),
    /// Delete a backup.
    Delete(DeleteArgs),
    /// Print the password of the backups. Keep it outside of the cluster: nobody can read them without it.
    Password(RepositoryArgs),
    /// Get the store and the keys out of a backup of a cluster, for `init --restore`. It needs no cluster.
    Fetch(fetch::FetchArgs),
}

#[derive(Debug, Args)]
pub struct ListArgs {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// wide: also the time, the plan, the author and the content.
    #[arg(short, long, value_enum)]
    output: Option<WideFormat>,
}

#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// The name of the backup.
    backup: String,
    #[command(flatten)]
    repository: RepositoryArgs,
}

/// Runs a subcommand.
pub async fn run(args: &ConnectionArgs, command: &BackupCommand) -> Result<(), CliError> {
    let connect = || connection::open(args);
    match command {
        BackupCommand::Destination(options) => destination::run(&connect()?, options).await,
        BackupCommand::Create(options) => create::run(&connect()?, options).await,
        BackupCommand::List(options) => list(&connect()?, options).await,
        BackupCommand::Restore(options) => restore::run(&connect()?, options).await,
        BackupCommand::Delete(options) => delete(&connect()?, options).await,
        BackupCommand::Password(options) => password(&connect()?, options).await,
        BackupCommand::Fetch(options) => fetch::run(options).await,
    }
}

async fn list(connection: &Connection, options: &ListArgs) -> Result<(), CliError> {
    let repository = options.repository.resolve(connection).await?;
    let all = connection.client.list_backups(&repository).await?;
    if all.is_empty() {
        print_stderr!("no backups of {} in destination {}", repository::owner(&repository), repository.destination);
        return Ok(());
    }
    print(
        &backups::table(&all, options.repository.cluster, options.output.is_some(), SystemTime::now().into())
            .render(true),
    )
}

async fn delete(connection: &Connection, options: &DeleteArgs) -> Result<(), CliError> {
    let repository = options.repository.resolve(connection).await?;
    let all = connection.client.list_backups(&repository).await?;
    let name = repository::find(&all, &options.backup)?.name.clone();
    let backup = BackupName { name, ..repository };
    connection.client.delete_backup(&backup).await?;
    print_escaped(&format!("backup {} deleted\n", backup.name))
}

async fn password(connection: &Connection, options: &RepositoryArgs) -> Result<(), CliError> {
    let repository = options.resolve(connection).await?;
    print_escaped(&format!("{}\n", connection.client.backup_password(&repository).await?))
}
