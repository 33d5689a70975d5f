//! `minictl secrets`: manages the encryption of Secrets at rest in the datastore.

use clap::Subcommand;
use minipod_proto::v1::RotateKeyRequest;

use crate::connection::Connection;
use crate::console::{print, print_stderr, print_warning};
use crate::error::CliError;
use crate::view::text;

/// The subcommands of `minictl secrets`.
#[derive(Debug, Subcommand)]
pub enum SecretsCommand {
    /// Re-encrypt all Secrets with a new key, and purge their old values from the datastore.
    ///
    /// If the cluster stores Secrets unencrypted, this enables encryption.
    RotateKey {
        /// Recover from permanently lost keys: delete the Secrets that no API server can decrypt, and generate a new CA
        /// if its key is lost too.
        #[arg(long)]
        discard_lost: bool,
    },
}

/// Runs a subcommand of `secrets`.
pub async fn run(connection: &Connection, command: &SecretsCommand) -> Result<(), CliError> {
    let SecretsCommand::RotateKey { discard_lost } = *command;
    let done = connection.client.rotate_key(RotateKeyRequest { discard_lost }).await?;
    for secret in &done.discarded {
        print(&format!("secret {} deleted\n", text::line(secret)))?;
    }

    print(&format!("Secrets encrypted with the new key {}: {}\n", text::line(&done.key), done.encrypted))?;
    for warning in &done.warnings {
        print_warning!("{warning}");
    }

    print_stderr!("earlier snapshots and backups lack the new key; make a new one: minictl store snapshot FILE");
    Ok(())
}
