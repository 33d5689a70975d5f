//! The arguments of `minictl uninstall`.

use clap::Args;

/// The arguments of `minictl uninstall`.
#[derive(Debug, Args)]
pub struct UninstallArgs {
    /// Skip the confirmation prompt.
    #[arg(short, long)]
    pub yes: bool,
    /// Keep the datastore, images, volumes and configuration for a later installation.
    #[arg(long)]
    pub keep_data: bool,
    /// Also delete the data of all volumes on this machine.
    #[arg(long, conflicts_with = "keep_data")]
    pub delete_volumes: bool,
    /// Keep the binaries, so that the machine can join a cluster again.
    #[arg(long)]
    pub keep_programs: bool,
    /// With --keep-data, still remove this machine's API server from the cluster.
    #[arg(long)]
    pub leave: bool,
    /// Continue even if the cluster may lose quorum without this machine's API server.
    #[arg(long)]
    pub force: bool,
}
