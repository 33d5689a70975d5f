//! Resolves the flags of `minictl backup` to a repository and a backup. A backup destination (a node directory or S3
//! bucket) has one *repository* for each namespace, and one for the cluster.

use clap::Args;
use minictl_core::connection::Connection;
use minictl_core::console::print_note;
use minictl_core::error::CliError;
use minipod_client::{ClientError, Query};
use minipod_proto::Kind;
use minipod_proto::v1::{BackupName, BackupSummary};

use crate::view::scope_option;

/// The destination to use if none is specified and there is not exactly one.
pub(crate) const DEFAULT: &str = "default";
pub(crate) const DEFINE: &str = "minictl backup destination default --directory NODE:/PATH";
/// Keyword for the newest backup. Backup names end in a timestamp, so it cannot clash.
pub const LATEST: &str = "latest";

/// The flags that select a repository.
#[derive(Debug, Args)]
pub struct RepositoryArgs {
    /// Backup destination [default: the only one, or the one named default].
    #[arg(long = "from", value_name = "DESTINATION")]
    pub destination: Option<String>,
    /// Use the cluster backups instead of the namespace's backups.
    #[arg(long)]
    pub cluster: bool,
}

impl RepositoryArgs {
    /// Identifies the repository. The backup name in the result is empty.
    pub async fn resolve(&self, connection: &Connection) -> Result<BackupName, CliError> {
        let destination = destination(connection, self.destination.as_deref()).await?;
        Ok(BackupName { destination, namespace: connection.scope(self.cluster).to_owned(), name: String::new() })
    }
}

/// Validates the given destination name, or picks the default.
pub async fn destination(connection: &Connection, given: Option<&str>) -> Result<String, CliError> {
    let wanted = given.unwrap_or(DEFAULT);
    let client = &connection.client;
    let all: Vec<String> = match client.list_objects(Kind::BackupDestination, &Query::all()).await {
        // The API server checks the name, and knows why a namespace cannot use a destination.
        Err(ClientError::Denied { .. }) if given.is_some() => return Ok(wanted.to_owned()),
        Err(ClientError::Denied { .. }) => match client.backup_destinations(&connection.namespace).await {
            Err(ClientError::Denied { .. }) => return Ok(wanted.to_owned()),
            Ok(names) if names.is_empty() => {
                let message = format!("there is no destination that namespace {} may use", connection.namespace);
                return Err(CliError::failed(message, format!("ask an administrator for one: {DEFINE}")));
            }
            names => names?,
        },
        listed => listed?.items.iter().map(|object| object.meta().name.clone()).collect(),
    };
    let names: Vec<&str> = all.iter().map(String::as_str).collect();

    match names[..] {
        [only] if given.is_none() => Ok(only.to_owned()),
        _ if names.contains(&wanted) => Ok(wanted.to_owned()),
        [_, _, ..] if given.is_none() => {
            Err(CliError::usage("the cluster has several destinations", format!("name one of: {}", names.join(", "))))
        }
        _ => Err(CliError::unknown("destination", wanted, &names, DEFINE)),
    }
}

/// Finds a backup by name.
pub fn find<'a>(all: &'a [BackupSummary], name: &str) -> Result<&'a BackupSummary, CliError> {
    all.iter().find(|backup| backup.name == name).ok_or_else(|| {
        let newest_first: Vec<&str> = all.iter().rev().map(|backup| backup.name.as_str()).collect();
        CliError::unknown("backup", name, &newest_first, "minictl backup create; or check --namespace and --cluster")
    })
}

/// `namespace NAME` or `the cluster`.
pub fn owner(repository: &BackupName) -> String {
    match repository.namespace.as_str() {
        "" => "the cluster".to_owned(),
        namespace => format!("namespace {namespace}"),
    }
}

/// `namespace NAME in destination NAME`, or the same for the cluster.
pub fn describe_location(repository: &BackupName) -> String {
    format!("{} in destination {}", owner(repository), repository.destination)
}

/// The flags that select this repository, for suggested commands.
pub fn options(repository: &BackupName) -> String {
    format!("--from {} {}", repository.destination, scope_option(&repository.namespace))
}

/// The command that prints the cluster password, which decrypts all backups in a destination.
pub fn password_command(destination: &str) -> String {
    format!("minictl backup password --from {destination} --cluster")
}

/// Reminds the user to save the cluster password. A namespace password is not enough to recover a lost cluster.
pub fn remind_of_password(destination: &str) {
    print_note!(
        "keep the password outside of the cluster, because nobody can read the backups without it. An administrator \
         prints it with: {}",
        password_command(destination)
    );
}
