//! `image`: loads, pulls, saves, lists and removes the images of the cluster and of its nodes.

mod archive;
mod list;
mod load;
pub mod loaded;
mod pull;
mod references;
mod remove;
mod save;
mod table;
pub mod view;

pub use archive::ArchiveSource;
pub use load::{LoadedImages, load, load_on_demand};

pub use loaded::cluster_id_of;

use clap::Subcommand;

use crate::connection::Connection;
use crate::error::CliError;
use list::ListArgs;
use load::LoadArgs;
use pull::PullArgs;
use remove::{PruneArgs, RemoveArgs};
use save::SaveArgs;

/// The subcommands of `minictl image`.
#[derive(Debug, Subcommand)]
pub enum ImageCommand {
    /// Load a tar archive (OCI layout, docker save, or a bare root filesystem) into the cluster. Only missing layers
    /// are uploaded.
    Load(LoadArgs),
    /// Pull an image from its registry onto nodes, even if they already have it.
    Pull(PullArgs),
    /// Save images to an OCI archive, which docker and podman can also load.
    Save(SaveArgs),
    /// Untag images, and delete those left without a tag unless a pod uses them. Without --node, the cluster's replicas
    /// of a loaded image are removed too. The last copy of an image that a workload needs stays.
    #[command(name = "rm", visible_alias = "delete", alias = "remove")]
    Remove(RemoveArgs),
    /// Remove dangling images: those that no pod on their node uses and whose tags have moved to newer images.
    Prune(PruneArgs),
    /// List the images on the nodes, and the replicas of images loaded into the cluster, with what uses them.
    #[command(visible_alias = "list")]
    Ls(ListArgs),
}

/// Runs a subcommand of `image`.
pub async fn run(connection: &Connection, command: &ImageCommand) -> Result<(), CliError> {
    match command {
        ImageCommand::Load(options) => load::run(connection, options).await,
        ImageCommand::Pull(options) => pull::run(connection, options).await,
        ImageCommand::Save(options) => save::run(connection, options).await,
        ImageCommand::Remove(options) => remove::run(connection, options).await,
        ImageCommand::Prune(options) => remove::prune(connection, options).await,
        ImageCommand::Ls(options) => list::run(connection, options).await,
    }
}
