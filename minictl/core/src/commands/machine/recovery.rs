//! The arguments of the commands that give a machine a datastore again: `minictl backup recover` and `store restore`.

use std::path::PathBuf;

use clap::Args;
use minipod_store::members::{Members, parse_members};

use super::setup::{MachineArgs, machine_name};
use crate::commands::backup::fetch::BackupSourceArgs;
use crate::commands::backup::repository::LATEST;
use crate::commands::backup::restore::CommonRestoreArgs;

/// The default of `--bump-revision`.
pub const DEFAULT_REVISION_BUMP: u32 = 1_000_000_000;

/// The arguments of `minictl backup recover`.
#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// Where the backups are.
    #[command(flatten)]
    pub source: BackupSourceArgs,
    /// Backup to restore the cluster's resources from, or latest for the newest readable one. Each PVC is always
    /// restored from its newest intact copy.
    #[arg(long, value_name = "NAME", default_value = LATEST)]
    pub backup: String,
    /// Skip all prompts. This confirms that the old cluster is shut down.
    #[arg(long)]
    pub yes: bool,
    /// Wait for this node to join before restoring PVCs. Can be repeated.
    #[arg(long, value_name = "NODE", value_parser = machine_name)]
    pub wait_for: Vec<String>,
    /// The options that describe this machine.
    #[command(flatten)]
    pub machine: MachineArgs,
    /// The options that `backup restore` has too.
    #[command(flatten)]
    pub common: CommonRestoreArgs,
}

/// The arguments of `minictl store restore`.
#[derive(Debug, Args)]
pub struct StoreRestoreArgs {
    /// Snapshot file to restore.
    pub snapshot: PathBuf,
    /// Data directory to create.
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// All members, as in the API servers' --peers: name=https://host:port,…
    #[arg(long, value_name = "LIST", value_parser = parse_members, requires = "name")]
    pub peers: Option<Members>,
    /// Name of this member in --peers.
    #[arg(long, requires = "peers")]
    pub name: Option<String>,
    /// Increase the revision by this amount and compact earlier history, so that clients that have seen newer data
    /// relist; 0 keeps the snapshot's revision.
    #[arg(long, value_name = "NUMBER", default_value_t = DEFAULT_REVISION_BUMP)]
    pub bump_revision: u32,
    /// Move an existing datastore to the subdirectory former-TIME. Its API server must be stopped.
    #[arg(long)]
    pub set_aside: bool,
}
