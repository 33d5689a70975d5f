//! `minictl store`: administers the cluster's datastore (embedded in the API servers, standalone, or etcd).
//!
//! `status`, `snapshot`, `member` and `reopen` go through the API server. `status` and `snapshot` can also query a
//! member directly: the API server's `--store-listen`, a `minipod-store` or etcd. All other commands work on files, and
//! `verify` can compare them with a member.

mod args;
pub mod keys;
mod member;
mod reopen;
mod report;
mod snapshot;
mod status;
mod verify;

use std::path::PathBuf;

use clap::Subcommand;
use minipod_store::admin;

use super::machine::StoreRestoreArgs;
use crate::connection::ConnectionArgs;
use crate::console::print;
use crate::error::CliError;
use member::MemberCommand;
pub use reopen::print_how_to_reopen;
use snapshot::SnapshotArgs;
use status::StatusArgs;
use verify::VerifyArgs;

/// The subcommands of `minictl store`.
#[derive(Debug, Subcommand)]
pub enum StoreCommand {
    /// Show the datastore status: the leader, each member's revision and size, and any problems.
    Status(StatusArgs),
    /// List, add or remove datastore members.
    #[command(subcommand)]
    Member(MemberCommand),
    /// Save a datastore snapshot to a file and verify it.
    ///
    /// The file is in etcd's format, so both `minictl store restore` and `etcdutl snapshot restore` (`etcdctl` in etcd
    /// 3.4) can read it. A restore also needs the cluster's keys, which are saved to FILE.keys. Snapshots contain no
    /// volume data; use `minictl backup create` for that.
    Snapshot(SnapshotArgs),
    /// Verify a data directory or snapshot by restoring it in memory, and print its hash (read-only).
    Verify(VerifyArgs),
    /// Create an API server data directory from a minipod or etcd snapshot.
    ///
    /// The cluster's keys are read from SNAPSHOT.keys. With --peers, restore every member from the same snapshot.
    Restore(StoreRestoreArgs),
    /// Let outside clients and users in again, after a restore or `node accept`.
    ///
    /// The datastore may have lost restrictions. First check `minictl network ports`, the nodes and the role bindings.
    /// Tokens from before the restore stay invalid.
    Reopen,
    /// Print the write-ahead log (WAL) of a data directory, one record per line.
    Dump {
        /// Data directory of the datastore.
        data_dir: PathBuf,
    },
}

/// Runs a subcommand of `store`. `restore` implements `store restore`, which needs a Linux machine.
pub async fn run(
    connection: &ConnectionArgs,
    command: &StoreCommand,
    restore: impl FnOnce(&StoreRestoreArgs) -> Result<(), CliError>,
) -> Result<(), CliError> {
    match command {
        StoreCommand::Status(options) => status::run(connection, options).await,
        StoreCommand::Member(command) => member::run(connection, command).await,
        StoreCommand::Snapshot(options) => snapshot::run(connection, options).await,
        StoreCommand::Verify(options) => verify::run(options).await,
        StoreCommand::Restore(options) => restore(options),
        StoreCommand::Reopen => reopen::run(connection).await,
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
