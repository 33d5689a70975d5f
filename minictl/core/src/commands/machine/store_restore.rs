//! The arguments of `minictl store restore`.

use std::path::PathBuf;

use clap::Args;
use minipod_store::members::{Members, parse_members};

/// The default of `--bump-revision`.
pub const DEFAULT_REVISION_BUMP: u32 = 1_000_000_000;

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
