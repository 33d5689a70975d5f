//! `store`: commands for the operator of a cluster's store.
//!
//! `status`, `snapshot` and `member` ask the API server. `status` and `snapshot` can also ask a member of the store
//! directly: the API server's `--store-listen`, a `minipod-store` or an etcd. All other commands work on files, and
//! `verify` can compare them with a member.

mod args;
mod keys;
mod member;
mod report;
mod restore;
mod snapshot;
mod status;
mod verify;

use std::path::PathBuf;

use clap::Subcommand;
use minipod_store::admin;

use crate::connection::ConnectionArgs;
use crate::console::print;
use crate::error::CliError;
pub use keys::has_keys;
use member::MemberCommand;
use restore::RestoreArgs;
pub use restore::restore_alone;
use snapshot::SnapshotArgs;
use status::StatusArgs;
use verify::VerifyArgs;

#[derive(Debug, Subcommand)]
pub enum StoreCommand {
    /// Show the members of the store: the leader, each member's revision and size, and problems.
    Status(StatusArgs),
    /// List, add or remove members of the store.
    #[command(subcommand)]
    Member(MemberCommand),
    /// Save everything that the store of the API server holds into a file, and check the file.
    ///
    /// The file has etcd's own format: `minictl store restore` and `etcdutl snapshot restore` (`etcdctl` of etcd 3.4)
    /// can read it. A restore also needs the cluster's keys, which the command saves in FILE.keys. A snapshot has no
    /// data of claims; `minictl backup create` saves that.
    Snapshot(SnapshotArgs),
    /// Check every record and snapshot of a data directory, or a saved snapshot, restore it in memory and print its
    /// hash. Changes nothing.
    Verify(VerifyArgs),
    /// Make a data directory from a saved snapshot, of this store or of an etcd, for API servers to start with.
    ///
    /// The cluster's keys come from SNAPSHOT.keys. With --peers, do it for every member with the same snapshot.
    Restore(RestoreArgs),
    /// Print every record of the log of a data directory, one a line.
    Dump {
        /// The data directory.
        data_dir: PathBuf,
    },
}

/// Runs a subcommand of `store`.
pub async fn run(connection: &ConnectionArgs, command: &StoreCommand) -> Result<(), CliError> {
    match command {
        StoreCommand::Status(options) => status::run(connection, options).await,
        StoreCommand::Member(command) => member::run(connection, command).await,
        StoreCommand::Snapshot(options) => snapshot::run(connection, options).await,
        StoreCommand::Verify(options) => verify::run(options).await,
        StoreCommand::Restore(options) => restore::run(options),
        StoreCommand::Dump { data_dir } => {
            // The reader may close the output (`| head`). Then the rest is not printed, and the error is returned at
            // the end.
            let mut printed = Ok(());
            admin::dump(data_dir, &mut |line| {
                if printed.is_ok() {
                    printed = print(&format!("{line}\n"));
                }
            })?;
            printed
        }
    }
}
