//! `compose`: runs the services of a compose file. `minipod_compose` translates the file, and this module deploys the
//! result to a cluster.
//!
//! [`changes`] decides what `up` applies and removes, and [`stages`] what each service waits for. [`up`] and [`follow`]
//! carry out these decisions. [`removal`] decides what [`down`] removes. Both commands use [`scope`] to determine which
//! objects belong to the given files. [`pins`] decides the versions of registry images, and [`pull`] renews them.
//! [`publishing`] finds out where the project's ports will be open.

mod addresses;
mod build_order;
mod changes;
mod closing;
mod config;
mod data_warnings;
mod down;
mod engine;
mod file_errors;
mod follow;
mod images;
mod origin;
mod pins;
mod project;
mod publishing;
mod pull;
mod removal;
mod saved_pins;
mod scope;
mod stages;
mod stored;
#[cfg(test)]
mod tests;
mod up;

use clap::{Args, Subcommand};

use crate::connection::{self, ConnectionArgs};
use crate::error::CliError;

#[derive(Debug, Args)]
pub struct ComposeArgs {
    #[command(flatten)]
    project: project::ProjectArgs,
    #[command(subcommand)]
    command: ComposeCommand,
}

#[derive(Debug, Subcommand)]
enum ComposeCommand {
    /// Build and start services, wait until they are ready, and remove those deleted from the Compose files.
    Up(up::ComposeUpArgs),
    /// Stop and remove services. Volumes are kept unless you pass --volumes.
    Down(down::ComposeDownArgs),
    /// Look up the current digests of the images in their registries. The next `up` rolls them out.
    Pull(pull::ComposePullArgs),
    /// Print the manifests that `up` would apply. Needs no cluster.
    Config(config::ComposeConfigArgs),
}

/// Runs a subcommand.
pub async fn run(args: &ConnectionArgs, options: &ComposeArgs) -> Result<(), CliError> {
    let project = options.project.options(args)?;
    match &options.command {
        ComposeCommand::Up(options) => up::run(&connection::open(args)?, project, options).await,
        ComposeCommand::Down(options) => down::run(&connection::open(args)?, &project, options).await,
        ComposeCommand::Pull(options) => pull::run(&connection::open(args)?, project, options).await,
        ComposeCommand::Config(options) => config::run(project, options),
    }
}
