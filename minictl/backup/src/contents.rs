//! Runs after `minictl backup destination` has saved a destination (a directory or bucket for backups): finds out which
//! existing backups the cluster can read there, and suggests the next commands. A destination has one encrypted
//! repository per namespace and one for the cluster.

use minictl_core::connection::Connection;
use minictl_core::console::{print, print_note, print_warning};
use minictl_core::error::CliError;
use minipod_proto::v1::BackupName;

use super::namespace_backups::restore_command;
use super::passwords::PasswordChange;
use super::repository;

/// The backups that a destination's passwords decrypt.
pub struct DestinationContents {
    /// The number of cluster backups; `None` without the cluster's password.
    cluster_backups: Option<usize>,
    /// The namespaces that the user has to restore one by one, because no cluster backup can be read.
    namespaces: Vec<String>,
}

/// Fails if the storage cannot be read, or if the password does not decrypt its backups.
pub async fn read(
    connection: &Connection,
    destination: &str,
    password: &PasswordChange,
) -> Result<DestinationContents, CliError> {
    let of_cluster = BackupName { destination: destination.to_owned(), ..BackupName::default() };
    match password {
        PasswordChange::KeepNamespaces => with_namespace_passwords(connection, &of_cluster, None).await,
        PasswordChange::AddNamespace(added) | PasswordChange::MoveToNamespaces(added) => {
            with_namespace_passwords(connection, &of_cluster, Some(added)).await
        }
        PasswordChange::AddCluster(_) => with_new_cluster_password(connection, &of_cluster).await,
        PasswordChange::KeepCluster => {
            let backups = connection.client.list_backups(&of_cluster).await?;
            Ok(DestinationContents { cluster_backups: Some(backups.len()), namespaces: Vec::new() })
        }
    }
}

/// With `added`, only the namespace that has this password counts.
async fn with_namespace_passwords(
    connection: &Connection,
    of_cluster: &BackupName,
    added: Option<&str>,
) -> Result<DestinationContents, CliError> {
    let stored = connection.client.backup_usage(of_cluster).await?;

    let mut namespaces = Vec::new();
    for usage in stored.into_iter().filter(|usage| !usage.namespace.is_empty()) {
        // The API server only returns a password that has successfully opened the repository.
        let repository = BackupName { namespace: usage.namespace, ..of_cluster.clone() };
        if let Ok(password) = connection.client.backup_password(&repository).await
            && added.is_none_or(|added| added == password)
        {
            namespaces.push(repository.namespace);
        }
    }

    if namespaces.is_empty() {
        return Err(CliError::WrongBackupPasswords);
    }
    Ok(DestinationContents { cluster_backups: None, namespaces })
}

async fn with_new_cluster_password(
    connection: &Connection,
    of_cluster: &BackupName,
) -> Result<DestinationContents, CliError> {
    let backups = connection.client.list_backups(of_cluster).await?;
    let mut contents = DestinationContents { cluster_backups: Some(backups.len()), namespaces: Vec::new() };
    if !backups.is_empty() {
        return Ok(contents);
    }

    let stored = connection.client.backup_usage(of_cluster).await?;
    // A partial copy of a destination may lack the cluster's repository, which would have rejected a wrong password.
    let mut is_verified = stored.iter().any(|usage| usage.namespace.is_empty() && usage.used_bytes > 0);
    let mut failure = None;
    for usage in stored.into_iter().filter(|usage| !usage.namespace.is_empty()) {
        let repository = BackupName { namespace: usage.namespace, ..of_cluster.clone() };
        match connection.client.list_backups(&repository).await {
            Ok(backups) => {
                is_verified = true;
                if !backups.is_empty() {
                    contents.namespaces.push(repository.namespace);
                }
            }
            Err(error) => failure = Some(error),
        }
    }

    match failure {
        Some(error) if !is_verified => Err(error.into()),
        _ => Ok(contents),
    }
}

impl DestinationContents {
    pub fn has_cluster_password(&self) -> bool {
        self.cluster_backups.is_some()
    }

    /// Prints the result of `backup destination`.
    pub fn print(&self, destination: &str, verb: &str) -> Result<(), CliError> {
        let summary = match self.cluster_backups {
            Some(count) => format!("it has {count} backups of the cluster"),
            None => "it is read-only, because it lacks the cluster's password".to_owned(),
        };
        print(&format!("backupdestination/{destination} {verb}; {summary}\n"))?;

        for namespace in &self.namespaces {
            print_note!("to restore namespace {namespace}: {}", restore_command(destination, namespace));
        }

        if self.has_cluster_password() {
            repository::remind_of_password(destination);
        } else {
            print_warning!(
                "new backups to this destination fail, also those of restored schedules. After the restore, give it \
                 an empty directory or bucket: minictl backup destination {destination} --directory NODE:/PATH"
            );
        }
        Ok(())
    }
}
