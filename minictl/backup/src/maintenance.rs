//! `minictl backup verify` and `backup prune`. A backup destination (a node directory or S3 bucket) has one repository
//! per namespace and one for the cluster; `--cluster` covers all of them.

use clap::Args;
use minictl_core::args::JsonArgs;
use minictl_core::connection::Connection;
use minictl_core::console::{print, print_json_items, print_stderr, report_all};
use minictl_core::error::CliError;
use minictl_core::view::text;
use minipod_proto::v1::{BackupName, VerifiedBackups};

use super::repository::{self, RepositoryArgs};
use crate::view;

#[derive(Debug, Args)]
pub struct VerifyArgs {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// Percentage of the stored data to read. 0 only checks that the file for every block exists.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(0..=100))]
    percent: u32,
    #[command(flatten)]
    output: JsonArgs,
}

/// The repositories that the options select. The cluster's comes last, because it reports the damage in the others.
async fn repositories(connection: &Connection, options: &RepositoryArgs) -> Result<Vec<BackupName>, CliError> {
    let named = options.resolve(connection).await?;
    let stored = if options.cluster { connection.client.backup_usage(&named).await? } else { Vec::new() };
    let namespaces = stored.into_iter().map(|usage| usage.namespace).filter(|namespace| !namespace.is_empty());
    Ok(namespaces.map(|namespace| BackupName { namespace, ..named.clone() }).chain([named.clone()]).collect())
}

/// Prints a result line. A closed stdout, as after `| head`, must neither abort the work nor hide corruption from the
/// exit code.
fn print_result(repository: &BackupName, sentence: &str) -> Result<(), CliError> {
    match print(&format!("{}\n", text::line(&format!("{}: {sentence}", repository::owner(repository))))) {
        Err(CliError::Closed) => Ok(()),
        printed => printed,
    }
}

/// Fails if a backup is damaged, or a repository cannot be read.
pub async fn verify(connection: &Connection, options: &VerifyArgs) -> Result<(), CliError> {
    let all = repositories(connection, &options.repository).await?;
    let mut errors = Vec::new();
    let mut results = Vec::new();
    for repository in &all {
        print_stderr!("reading the backups of {}", text::line(&repository::describe_location(repository)));
        match connection.client.verify_backups(repository, options.percent).await {
            Ok(found) => {
                let printed = if options.output.is_json() { Ok(()) } else { print_verified(repository, &found) };
                errors.extend(printed.and(check_undamaged(repository, &found)).err());
                results.push((repository, Some(found)));
            }
            Err(error) => {
                errors.push(error.into());
                results.push((repository, None));
            }
        }
    }

    let items = results.iter().map(|(repository, found)| view::json::verification(repository, found.as_ref()));
    let printed = if options.output.is_json() { print_json_items(items) } else { Ok(()) };
    report_all(errors, all.len()).and(printed)
}

fn print_verified(repository: &BackupName, found: &VerifiedBackups) -> Result<(), CliError> {
    print_result(repository, &view::verified(found))?;
    found.backups.iter().flat_map(view::damage).try_for_each(|sentence| print_result(repository, &sentence))
}

fn check_undamaged(repository: &BackupName, found: &VerifiedBackups) -> Result<(), CliError> {
    if !found.backups.iter().any(|backup| backup.is_damaged()) {
        return Ok(());
    }

    let location = repository::describe_location(repository);
    let scope = view::scope_option(&repository.namespace);
    let create = format!("minictl backup create --to {} {scope}", repository.destination);
    let hint = format!("check the destination's disk. A new backup stores the lost blocks again: {create}");
    Err(CliError::failed(format!("backups of {location} are damaged"), hint))
}

/// Prunes each repository and prints the space freed.
pub async fn prune(connection: &Connection, options: &RepositoryArgs) -> Result<(), CliError> {
    let all = repositories(connection, options).await?;
    let mut errors = Vec::new();
    for repository in &all {
        match connection.client.prune_backups(repository).await {
            Ok(pruned) => {
                let [freed, used, held] = [pruned.freed_bytes, pruned.used_bytes, pruned.held_bytes].map(text::size);
                print_result(repository, &format!("{freed} freed, {used} used"))?;
                if pruned.held_bytes > 0 {
                    print_result(
                        repository,
                        &format!("{held} stay for damaged backups, until you delete these backups"),
                    )?;
                }
            }
            Err(error) => errors.push(error.into()),
        }
    }

    report_all(errors, all.len())
}
