//! `compose run`: runs one command in a new pod that is built like a service's pods.
//!
//! This file applies the flags to the service, and lets `up` start its dependencies and provide its image and data.
//! [`manifests`] derives the pod from the resulting plan, and [`session`] creates it and connects the user to it.

mod manifests;
mod session;
#[cfg(test)]
mod tests;

use std::hash::{BuildHasher, RandomState};
use std::path::Path;

use clap::Args;
use minictl_core::connection::Connection;
use minictl_core::console::PROGRESS_ON_STDERR;
use minictl_core::error::CliError;
use minipod_compose::object_name;
use minipod_compose_file::{
    ComposeOptions, ComposeProject, ComposeService, Located, MountSource, parse_mount, split_command,
};
use minipod_proto::names::dns_label;

use self::manifests::{RunManifests, RunSettings};
use super::daily::process_args::{ProcessArgs, split_words};
use super::docker_data::DockerDataArgs;
use super::images::ImageArgs;
use super::pins::PullPolicy;
use super::project;
use super::up::{self, ComposeUpArgs};

/// How much of a service's name fits into the name of its pod.
const MAX_SERVICE_CHARS: usize = 46;

#[derive(Debug, Args)]
pub struct ComposeRunArgs {
    #[command(flatten)]
    process: ProcessArgs,
    /// Delete the pod when the command exits. With --detach, the pod stays until `down`.
    #[arg(long)]
    rm: bool,
    /// Replace the entrypoint of the service and its image.
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Volume or path to mount, written as in the Compose file. Can be repeated.
    #[arg(short, long = "volume", value_name = "SOURCE:TARGET")]
    volumes: Vec<String>,
    /// Name of the pod [default: SERVICE-run-RANDOM].
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Don't start the service's dependencies.
    #[arg(long)]
    no_deps: bool,
    /// Take the service's ports and name. The service must not be running.
    #[arg(short = 'P', long)]
    service_ports: bool,
    /// When to ask the registries for new versions of the images [default: each service's pull_policy].
    #[arg(long, value_name = "POLICY")]
    pull: Option<PullPolicy>,
    #[command(flatten)]
    images: ImageArgs,
    #[command(flatten)]
    docker_data: DockerDataArgs,
    /// Accepted for compatibility.
    #[arg(long = "quiet-pull", aliases = ["quiet-build", "remove-orphans"], action = clap::ArgAction::Count, hide = true)]
    pub ignored_flags: u8,
    /// Not supported. It keeps Docker's -p from being taken for the project's name.
    #[arg(short, long, value_name = "PORT", hide = true)]
    publish: Vec<String>,
    /// Project name. After `run`, it has no short form.
    #[arg(long, value_name = "NAME", help_heading = "Project")]
    pub project_name: Option<String>,
    /// The service, and a command that replaces its own. Flags after the service belong to the command.
    #[arg(required = true, trailing_var_arg = true, value_name = "SERVICE [COMMAND]")]
    service_and_command: Vec<String>,
}

pub async fn run(connection: &Connection, project: ComposeOptions, options: &ComposeRunArgs) -> Result<(), CliError> {
    let (service, _) = split_words(&options.service_and_command);
    let settings = options.settings()?;

    let working_directory = project.working_directory.clone();
    let original = project::load(&ComposeOptions { services: vec![service.to_owned()], ..project })?;
    let changed = options.apply_to(&original, &working_directory)?;

    // The flags must be valid before a dependency starts.
    let connection = connection.in_namespace(&object_name(&original.name));
    RunManifests::of(&project::outline(&changed)?, &settings)?;
    if options.service_ports {
        session::check_ports_are_free(&connection, service).await?;
    }

    let dependencies = Vec::from_iter(dependencies_of(&original, service));
    if !options.no_deps && !dependencies.is_empty() {
        let up_options = options.for_up(dependencies);
        PROGRESS_ON_STDERR.scope((), Box::pin(up::run_project(&connection, original, None, &up_options))).await?;
    }

    let up_options = ComposeUpArgs { no_deps: true, ..options.for_up(vec![service.to_owned()]) };
    let plan = Box::pin(up::provision(&connection, changed, &up_options)).await?;
    let manifests = RunManifests::of(&plan, &settings)?;
    Box::pin(session::run(&connection, &manifests, &options.process, options.rm)).await
}

/// The active services that a service depends on directly.
fn dependencies_of<'a>(project: &'a ComposeProject, service: &str) -> impl Iterator<Item = String> + 'a {
    let names = project.services.get(service).into_iter().flat_map(|service| service.depends_on.keys());
    names.filter(|name| project.services.contains_key(*name)).cloned()
}

impl ComposeRunArgs {
    fn for_up(&self, services: Vec<String>) -> ComposeUpArgs {
        ComposeUpArgs {
            services,
            pull: self.pull,
            images: self.images.clone(),
            docker_data: self.docker_data.clone(),
            ..ComposeUpArgs::default()
        }
    }

    fn settings(&self) -> Result<RunSettings, CliError> {
        if !self.publish.is_empty() {
            let hint = "use --service-ports, or `minictl port-forward`. To name the project, put -p before `run`";
            return Err(CliError::usage("`run` cannot publish additional ports", hint));
        }

        let (service, _) = split_words(&self.service_and_command);
        let pod_name = match &self.name {
            Some(name) if dns_label(&object_name(name)).is_err() => {
                let hint = "want at most 63 letters, digits and '-', such as migrate-1";
                return Err(CliError::usage(format!("--name {name:?} cannot name a pod"), hint));
            }
            Some(name) => object_name(name),
            None => {
                let start = String::from_iter(object_name(service).chars().take(MAX_SERVICE_CHARS));
                let random = RandomState::new().hash_one(service);
                format!("{start}-run-{:012x}", random >> 16)
            }
        };

        Ok(RunSettings {
            service: service.to_owned(),
            pod_name,
            is_attached: !self.process.detach,
            has_tty: self.process.wants_tty(),
            takes_ports: self.service_ports,
        })
    }

    /// A copy of the project in which the flags have changed the service.
    fn apply_to(&self, project: &ComposeProject, working_directory: &Path) -> Result<ComposeProject, CliError> {
        let (name, command) = split_words(&self.service_and_command);
        let mut changed = project.clone();
        let Some(service) = changed.services.get_mut(name) else {
            let known = Vec::from_iter(project.services.keys().map(String::as_str));
            return Err(CliError::unknown("service", name, &known, "add it to the Compose file"));
        };

        // These hooks prepare the start of the service itself.
        service.pre_start.clear();

        if let Some(text) = &self.entrypoint {
            let words = split_command(text).map_err(|problem| {
                CliError::usage(format!("--entrypoint {text:?}: {problem}"), "such as --entrypoint 'sh -c'")
            })?;
            service.entrypoint = Some(located(service, words));
            service.command = None;
        }
        if !command.is_empty() {
            service.command = Some(located(service, command.to_vec()));
        }

        for (name, value) in self.process.environment()? {
            // Like the value of a variable, it goes into a Secret.
            let value = Located { from_variable: true, ..located(service, value) };
            service.environment.insert(name, value);
        }
        if let Some(user) = &self.process.user {
            service.user = Some(located(service, user.clone()));
        }
        if let Some(directory) = &self.process.workdir {
            service.working_dir = Some(located(service, directory.clone()));
        }

        let home = std::env::var("HOME").ok();
        for text in &self.volumes {
            let mount = parse_mount(text, working_directory, home.as_deref()).map_err(|problem| {
                CliError::usage(format!("--volume {text:?}: {problem}"), "such as -v ./dump:/dump, or -v data:/data:ro")
            })?;
            if let MountSource::Volume { name: Some(volume), .. } = &mount.source
                && !project.volumes.contains_key(volume)
            {
                let message = format!("--volume {text:?}: no active service uses the volume {volume:?}");
                return Err(CliError::usage(message, "add it to a service in the Compose file, or mount a path"));
            }

            service.mounts.retain(|other| other.value.target != mount.target);
            service.mounts.push(located(service, mount));
        }

        Ok(changed)
    }
}

fn located<T>(service: &ComposeService, value: T) -> Located<T> {
    Located { value, location: service.location.clone(), from_variable: false }
}
