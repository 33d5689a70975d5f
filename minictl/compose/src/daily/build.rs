//! `compose build`: builds the images of services on this machine. The next `up` loads them into the cluster.

use std::path::PathBuf;

use clap::Args;
use minictl_core::connection::Connection;
use minictl_core::console::print_warning;
use minictl_core::error::CliError;
use minipod_compose_file::{ComposeOptions, ComposeProject, Located};

use super::process_args::variables;
use crate::changes::ServiceSelection;
use crate::{images, project};

#[derive(Debug, Args)]
pub struct ComposeBuildArgs {
    /// Limit to these services.
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Build argument to set. Without =VALUE, it gets the value that it has in your shell. Can be repeated.
    #[arg(long = "build-arg", value_name = "NAME=VALUE")]
    arguments: Vec<String>,
    /// Don't use the build cache.
    #[arg(long)]
    no_cache: bool,
    /// Pull the newest versions of the base images.
    #[arg(long)]
    pull: bool,
    /// Print the output of a build only if it fails.
    #[arg(short, long)]
    quiet: bool,
    /// Also build the services' dependencies.
    #[arg(long)]
    with_dependencies: bool,
    /// Accepted for compatibility.
    #[arg(long, value_name = "TYPE", hide = true)]
    pub progress: Option<String>,
    /// Container engine that builds and stores your images [default: docker, or else podman].
    #[arg(long, value_name = "ENGINE", env = "MINIPOD_ENGINE")]
    engine: Option<PathBuf>,
}

impl ComposeBuildArgs {
    /// Writes the flags into each `build` section.
    pub fn apply_to(&self, project: &mut ComposeProject) -> Result<(), CliError> {
        let arguments = variables("--build-arg", &self.arguments)?;
        for build in project.services.values_mut().filter_map(|service| service.build.as_mut()) {
            build.value.no_cache |= self.no_cache;
            build.value.pull |= self.pull;

            for (name, value) in &arguments {
                let value = Located { value: value.clone(), location: build.location.clone(), from_variable: true };
                build.value.args.insert(name.clone(), value);
            }
        }

        Ok(())
    }
}

/// With a `connection`, the images are built for the architecture of the nodes.
pub async fn run(
    connection: Option<&Connection>,
    project: ComposeOptions,
    options: &ComposeBuildArgs,
) -> Result<(), CliError> {
    let mut project = project::load(&ComposeOptions { services: options.services.clone(), ..project })?;
    options.apply_to(&mut project)?;

    let plan = project::outline(&project)?;
    let choice = ServiceSelection::new(&plan, &options.services, options.with_dependencies);
    let services = Vec::from_iter(choice.services(&plan).filter(|service| service.build.is_some()));
    if services.is_empty() {
        print_warning!("no service has a `build` section");
        return Ok(());
    }

    images::build_services(connection, &project, &plan, &services, options.engine.as_deref(), options.quiet).await
}
