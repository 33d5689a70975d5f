//! The arguments of `minictl backup recover`, which the crate `minictl-machine` implements.

use clap::Args;
use minictl_core::commands::machine::{MachineArgs, machine_name};

use crate::fetch::BackupSourceArgs;
use crate::repository::LATEST;
use crate::restore::CommonRestoreArgs;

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
