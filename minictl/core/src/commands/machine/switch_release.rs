//! The arguments of the command `switch-release`. The package's scripts, the systemd units and other releases
//! call it, so its command lines must keep working.

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use minipod_release::Version;

use crate::args::duration;

/// A step of a switch between the releases on this machine.
#[derive(Debug, Subcommand)]
pub enum SwitchReleaseCommand {
    /// Copy an unpacked release to /opt/minipod, and switch to it.
    Install {
        /// The directory with the release's bin, lib and share.
        tree: PathBuf,
        /// Allow a release that is older than the current one.
        #[arg(long)]
        downgrade: bool,
        /// How long the restarted services must stay healthy.
        #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
        observe: Duration,
        /// Switch without the release's preflight check.
        #[arg(long)]
        skip_preflight: bool,
    },
    /// Try a release in /opt/minipod, and roll back if it fails.
    Run {
        /// The release.
        release: Version,
        /// Identifies the switch in its report.
        #[arg(long)]
        id: String,
        /// How long the restarted services may take to become healthy.
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        timeout: Duration,
        /// How long they must then stay healthy.
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        observe: Duration,
        /// Switch without the release's preflight check.
        #[arg(long)]
        skip_preflight: bool,
    },
    /// Return only this machine to its previous release, without the cluster.
    Undo,
    /// Roll back a switch that was interrupted.
    Recover,
}
