//! `minictl compose`: runs the services of a Compose file in a cluster. `file/` reads the file, `plan/` translates it
//! into objects without I/O, and this crate deploys them. `docs/design/compose.md` explains the design.
//!
//! | module | purpose |
//! |---|---|
//! | `up`, `context` | the steps of `up`. Read it first |
//! | `down`, `removal` | `down`, and what it removes |
//! | `daily`, `run`, `config` | `ps`, `logs`, `exec`, `stop`, `start`, `restart`, `ls`, `build`; `run`; `config` |
//! | `project`, `file_errors`, `notes` | loads and translates the files, and prints their problems |
//! | `stored`, `scope` | the project's objects in the cluster, and which of them these files may touch |
//! | `changes`, `closing`, `preview` | what `up` applies, closes and removes, and the output of a dry run |
//! | `follow`, `stages`, `exits` | starts the services in order, and waits for them |
//! | `restart` | what `up` restarts without a change in the files |
//! | `trials` | refuses changes during an automatic update |
//! | `handover` | keeps the old pods reachable during a rollout |
//! | `annotations`, `origin`, `record` | the records on objects, and that of the last good `up` |
//! | `images`, `engine`, `build_order` | builds and loads images |
//! | `pins`, `saved_pins`, `pull`, `image_facts` | the version of each registry image, and what it declares |
//! | `data`, `data_warnings`, `renamed_volumes` | where the mounted paths are, and checks of the volumes |
//! | `networks`, `publishing`, `addresses` | shared networks, published ports, and the addresses that `up` prints |
//! | `docker_data`, `docker_versions` | takes volumes and image versions over from Docker |

mod addresses;
mod annotations;
mod build_order;
mod changes;
mod closing;
mod config;
mod context;
mod daily;
mod data;
mod data_warnings;
mod docker_data;
mod docker_versions;
mod down;
mod engine;
mod exits;
mod file_errors;
mod follow;
mod handover;
mod image_facts;
mod images;
mod networks;
mod notes;
mod origin;
mod pins;
mod preview;
mod project;
mod publishing;
mod pull;
mod record;
mod removal;
mod renamed_volumes;
mod restart;
mod run;
mod saved_pins;
mod scope;
mod stages;
mod stored;
#[cfg(test)]
mod tests;
mod trials;
mod up;

use clap::{Arg, ArgAction, ArgMatches, Args, FromArgMatches, Subcommand};
use minictl_core::connection::{self, ConnectionArgs};
use minictl_core::error::CliError;

use self::daily::{build, exec, lifecycle, logs, ls, ps};
pub use self::data::recover_project_files;
pub use self::docker_versions::check_export;

/// The arguments of `minictl compose`.
#[derive(Debug, Args)]
pub struct ComposeArgs {
    #[command(flatten)]
    project: project::ProjectArgs,
    /// Accepted for compatibility.
    #[arg(long = "progress", aliases = ["ansi", "parallel"], value_name = "VALUE", hide = true)]
    pub ignored_settings: Vec<String>,
    #[command(subcommand)]
    command: ComposeCommand,
}

#[derive(Debug, Subcommand)]
enum ComposeCommand {
    /// Build and start services, wait until they are ready, and remove those deleted from the Compose files.
    // In Docker, -V renews anonymous volumes. It must not print the version and succeed.
    #[command(disable_version_flag = true, arg = long_version_flag())]
    Up(up::ComposeUpArgs),
    /// Stop and remove services. Volumes are kept unless you pass --volumes.
    Down(down::ComposeDownArgs),
    /// List the containers of the services.
    Ps(ps::ComposePsArgs),
    /// Print the logs of the services.
    Logs(logs::ComposeLogsArgs),
    /// Run a command in a running container of a service.
    Exec(exec::ComposeExecArgs),
    /// Run a command in a new pod that has a service's image, environment, volumes and networks.
    Run(run::ComposeRunArgs),
    /// Restart the containers of services in place. Changes of the Compose files are not applied.
    Restart(lifecycle::ComposeRestartArgs),
    /// Stop services until the next `start` or `up`. Their volumes, images and replica counts are kept.
    Stop(lifecycle::ComposeStopArgs),
    /// Start services that are stopped or have exited.
    Start(lifecycle::ComposeStartArgs),
    /// Build the images of services. The next `up` rolls them out.
    Build(build::ComposeBuildArgs),
    /// Look up the current digests of the images in their registries. The next `up` rolls them out.
    Pull(pull::ComposePullArgs),
    /// Give Docker the image versions that the services have run, before you go back to it.
    ExportImages(docker_versions::EngineArgs),
    /// Print the manifests that `up` would apply. Needs no cluster.
    Config(config::ComposeConfigArgs),
    /// Show where the mounted paths of the project are, or move them.
    Data(data::ComposeDataArgs),
    /// List the projects in the cluster.
    #[command(alias = "list")]
    Ls(ls::ComposeLsArgs),
}

fn long_version_flag() -> Arg {
    Arg::new("version").long("version").action(ArgAction::Version).help("Print version")
}

/// The names of the services in the Compose files, for shell completion. `matches` are those of `compose`.
pub fn service_names(args: &ConnectionArgs, matches: &ArgMatches) -> Option<Vec<String>> {
    let options = project::ProjectArgs::from_arg_matches(matches).ok()?.options(args).ok()?;
    // Standard input is the user's terminal.
    if options.files.iter().any(|file| file == "-") {
        return None;
    }

    let (project, _) = project::read_partially(&options).ok()?;
    Some(project.services.into_keys().chain(project.inactive_services).collect())
}

/// Runs a subcommand.
pub async fn run(args: &ConnectionArgs, options: &ComposeArgs) -> Result<(), CliError> {
    let project = options.project.options(args)?;
    let connect = || connection::open(args);
    match &options.command {
        ComposeCommand::Up(options) => Box::pin(up::run(&connect()?, project, options)).await,
        ComposeCommand::Down(options) => Box::pin(down::run(&connect()?, &project, options)).await,
        ComposeCommand::Ps(options) => Box::pin(ps::run(&connect()?, &project, options)).await,
        ComposeCommand::Logs(options) => Box::pin(logs::run(&connect()?, &project, options)).await,
        ComposeCommand::Exec(options) => Box::pin(exec::run(&connect()?, &project, options)).await,
        ComposeCommand::Run(options) => Box::pin(run::run(&connect()?, project, options)).await,
        ComposeCommand::Restart(options) => Box::pin(lifecycle::restart(&connect()?, &project, options)).await,
        ComposeCommand::Stop(options) => Box::pin(lifecycle::stop(&connect()?, &project, options)).await,
        ComposeCommand::Start(options) => Box::pin(lifecycle::start(&connect()?, &project, options)).await,
        // A build needs no cluster.
        ComposeCommand::Build(options) => Box::pin(build::run(connect().ok().as_ref(), project, options)).await,
        ComposeCommand::Pull(options) => Box::pin(pull::run(&connect()?, project, options)).await,
        ComposeCommand::ExportImages(options) => {
            Box::pin(docker_versions::export_images(&connect()?, &project, options)).await
        }
        ComposeCommand::Config(options) => config::run(project, options),
        ComposeCommand::Data(options) => Box::pin(data::run(&connect()?, project, options)).await,
        ComposeCommand::Ls(options) => Box::pin(ls::run(&connect()?, project.project_name.as_deref(), options)).await,
    }
}
