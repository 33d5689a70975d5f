//! `image`: loads, pulls, saves, lists and removes the images of the cluster and of its nodes.

mod archive;
mod list;
mod load;
mod pull;
mod remove;
mod save;
mod table;

pub use archive::ArchiveSource;
pub use load::{LoadedImages, load, load_on_demand};

pub use crate::loaded_images::cluster_id_of;

use clap::Subcommand;

use crate::connection::Connection;
use crate::error::CliError;
use list::ListArgs;
use load::LoadArgs;
use pull::PullArgs;
use remove::{PruneArgs, RemoveArgs};
use save::SaveArgs;

#[derive(Debug, Subcommand)]
pub enum ImageCommand {
    /// Load an image archive (OCI layout, docker save, or a plain root file system, as tar) into the cluster.
    /// Only the layers that the cluster lacks are sent.
    Load(LoadArgs),
    /// Let nodes pull an image from its registry, even if they have it already.
    Pull(PullArgs),
    /// Write images to a file: an OCI layout that docker and podman load too.
    Save(SaveArgs),
    /// Remove names of images; an image without a name is deleted unless a pod uses it. Without --node, the
    /// copies of a loaded image go too.
    #[command(name = "rm", visible_alias = "delete", alias = "remove")]
    Remove(RemoveArgs),
    /// Remove images that no pod of their node uses and whose names have moved to newer ones.
    Prune(PruneArgs),
    /// List the images of the nodes, and the copies that the cluster keeps.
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
