//! `minictl backup`: configures backup destinations, and creates, lists, verifies, restores and deletes backups.
//! It also shows what they could recover.
//!
//! | module | purpose |
//! |---|---|
//! | `destination`, `location`, `passwords`, `contents` | defines a destination, and checks what it holds |
//! | `destinations`, `maintenance` | lists, verifies and prunes destinations |
//! | `repository` | resolves the flags to a repository and a backup |
//! | `create`, `suspend` | backups and their plans |
//! | `status` | what would survive the loss of a machine |
//! | `restore` | restores PVCs and objects with the user's permissions |
//! | `fetch`, `namespace_backups` | reads a destination without a cluster |
//! | `recover` | the arguments of `backup recover`, which `minictl/machine` implements |
//! | `view` | tables, messages and JSON |

mod contents;
mod create;
pub mod destination;
mod destinations;
pub mod fetch;
pub mod location;
mod maintenance;
pub mod namespace_backups;
mod passwords;
mod recover;
pub mod repository;
pub mod restore;
mod status;
mod suspend;
mod view;

use clap::{Args, Subcommand};
use minictl_core::args::WideFormat;
use minictl_core::connection::{self, Connection, ConnectionArgs};
use minictl_core::console::{print, print_escaped, print_json_items, print_note, print_stderr, print_warning};
use minictl_core::error::CliError;
use minipod_proto::v1::BackupName;

pub use recover::RecoverArgs;
use repository::RepositoryArgs;

/// The subcommands of `minictl backup`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Create or update a backup destination: a directory on a node or an S3 bucket (administrators only).
    ///
    /// For an existing destination, only the settings that you specify are changed.
    Destination(Box<destination::DestinationArgs>),
    /// List the destinations available to you, with their usage, quota and last verification.
    Destinations(destinations::DestinationsArgs),
    /// Back up the PVCs and resources of a namespace or the whole cluster, now or on a schedule.
    Create(create::CreateArgs),
    /// Suspend a backup plan, so that it neither creates nor deletes backups.
    Suspend(suspend::PlanArgs),
    /// Resume a suspended backup plan. It then runs with your permissions.
    Resume(suspend::ResumeArgs),
    /// Show whether each app would survive the loss of a machine, and the commands that close each gap.
    ///
    /// An app is recoverable if its data, its images and its resources each have a copy on another machine, and
    /// somebody has the password that opens them.
    Status(status::StatusArgs),
    /// List backups, oldest first.
    #[command(visible_alias = "ls")]
    List(ListArgs),
    /// Restore PVCs and resources from a backup. Existing resources are left unchanged.
    Restore(restore::RestoreArgs),
    /// Recover a lost cluster on this machine from its backups (disaster recovery). Rerun to resume.
    Recover(RecoverArgs),
    /// Verify backups and list those that cannot be restored. Exits with 1 if there are any.
    Verify(maintenance::VerifyArgs),
    /// Delete a backup and free the space that no other backup uses.
    #[command(visible_alias = "rm", alias = "remove")]
    Delete(DeleteArgs),
    /// Remove data that no backup references. Works even on a full disk.
    Prune(RepositoryArgs),
    /// Print the encryption password. The --cluster password decrypts all backups: store it outside the cluster.
    Password(RepositoryArgs),
    /// Extract the datastore snapshot and keys from a cluster backup, for `init --restore`. Needs no running cluster.
    Fetch(fetch::FetchArgs),
}

/// The arguments of `minictl backup list`.
#[derive(Debug, Args)]
pub struct ListArgs {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// Output format: wide adds the time, plan, author and contents.
    #[arg(short, long, value_enum)]
    output: Option<WideFormat>,
}

/// The arguments of `minictl backup delete`.
#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// Name of the backup.
    backup: String,
    #[command(flatten)]
    repository: RepositoryArgs,
}

/// Runs a subcommand. `recover` runs `backup recover`, which administers this machine. `recover_files` writes
/// the files of a restored namespace's Compose project.
pub async fn run(
    args: &ConnectionArgs,
    command: &BackupCommand,
    recover: impl AsyncFnOnce(&RecoverArgs) -> Result<(), CliError>,
    recover_files: impl AsyncFn(&Connection, &str) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let connect = || connection::open(args);
    match command {
        BackupCommand::Destination(options) => destination::run(&connect()?, options).await,
        BackupCommand::Destinations(options) => destinations::run(&connect()?, options).await,
        BackupCommand::Create(options) => create::run(&connect()?, options).await,
        BackupCommand::Suspend(options) => suspend::suspend(&connect()?, options).await,
        BackupCommand::Resume(options) => suspend::resume(&connect()?, options).await,
        BackupCommand::Status(options) => status::run(&connect()?, options).await,
        BackupCommand::List(options) => list(&connect()?, options).await,
        BackupCommand::Restore(options) => restore::run(&connect()?, options, recover_files).await,
        BackupCommand::Recover(options) => recover(options).await,
        BackupCommand::Verify(options) => maintenance::verify(&connect()?, options).await,
        BackupCommand::Delete(options) => delete(&connect()?, options).await,
        BackupCommand::Prune(options) => maintenance::prune(&connect()?, options).await,
        BackupCommand::Password(options) => password(&connect()?, options).await,
        BackupCommand::Fetch(options) => fetch::run(options).await,
    }
}

async fn list(connection: &Connection, options: &ListArgs) -> Result<(), CliError> {
    let repository = options.repository.resolve(connection).await?;
    let all = connection.client.list_backups(&repository).await?;
    if options.output == Some(WideFormat::Json) {
        return print_json_items(all.iter().map(view::json::backup));
    }

    let is_of_cluster = options.repository.cluster;
    let others = if is_of_cluster { "" } else { "; for others, add -n NAMESPACE or --cluster" };
    let location = repository::describe_location(&repository);
    if all.is_empty() {
        print_stderr!("no backups of {location}{others}");
        return Ok(());
    }

    print_stderr!("backups of {location}{others}");
    print(&view::table(&all, is_of_cluster, options.output.is_some(), minipod_clock::now().into()).render(true))?;
    for sentence in all.iter().flat_map(view::damage) {
        print_warning!("{sentence}");
    }
    Ok(())
}

async fn delete(connection: &Connection, options: &DeleteArgs) -> Result<(), CliError> {
    let repository = options.repository.resolve(connection).await?;
    let all = connection.client.list_backups(&repository).await?;
    let name = repository::find(&all, &options.backup)?.name.clone();
    let backup = BackupName { name, ..repository };
    connection.client.delete_backup(&backup).await?;
    print_escaped(&format!("backup {} deleted\n", backup.name))?;
    print_note!(
        "backups share their data, so only the space that no other backup needs returns. To free any rest: \
         minictl backup prune {}",
        repository::options(&backup)
    );
    Ok(())
}

async fn password(connection: &Connection, options: &RepositoryArgs) -> Result<(), CliError> {
    let repository = options.resolve(connection).await?;
    print_escaped(&format!("{}\n", connection.client.backup_password(&repository).await?))?;

    if !options.cluster {
        print_note!(
            "this password opens only the backups of namespace {}. To recover a lost cluster, keep this one: {}",
            repository.namespace,
            repository::password_command(&repository.destination)
        );
    }
    Ok(())
}
