//! `compose exec`: runs a command in a running container of a service.

use clap::Args;
use clap::builder::RangedU64ValueParser;
use minictl_core::connection::Connection;
use minictl_core::containers::{streams, terminal};
use minictl_core::error::CliError;
use minictl_core::objects;
use minictl_core::waking::WakeOptions;
use minipod_compose_file::ComposeOptions;
use minipod_proto::v1::{CustomCommand, ExecStart};
use minipod_proto::{Resource, templates};

use super::containers::{self, not_running_error};
use super::deployed::DeployedProject;
use super::edited_files;
use super::process_args::{ProcessArgs, split_words};
use crate::exits::DockerState;

#[derive(Debug, Args)]
pub struct ComposeExecArgs {
    #[command(flatten)]
    process: ProcessArgs,
    /// Number of the replica, from 1 for the oldest [default: the first that runs].
    #[arg(long, value_name = "NUMBER", value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    index: Option<usize>,
    /// The service, the command and its arguments. Flags after the service belong to the command.
    #[arg(required = true, trailing_var_arg = true, num_args = 2.., value_names = ["SERVICE", "COMMAND"])]
    service_and_command: Vec<String>,
}

pub async fn run(connection: &Connection, project: &ComposeOptions, options: &ComposeExecArgs) -> Result<(), CliError> {
    let (service, command) = split_words(&options.service_and_command);
    let mut start = options.request(command)?;

    let named = [service.to_owned()];
    let mut project = DeployedProject::read(connection, project, &named).await?;
    let sleeping = project.select(&named).into_iter().find(|found| templates::stopped_state(found.workload).is_some());
    if let Some(workload) = sleeping.map(|found| objects::name(found.workload)) {
        let waking = WakeOptions { command: "exec", timeout: None, is_quiet: false };
        waking.wake(&connection.in_namespace(&project.namespace), &workload).await?;
        project.refresh(connection).await?;
    }

    let mut replicas = project.select(&named).into_iter().flat_map(|found| containers::of_service(&project, &found));
    let container = replicas.find(|container| {
        let is_running = matches!(container.state, DockerState::Running { .. } | DockerState::Paused { .. });
        is_running && options.index.is_none_or(|index| container.number == Some(index))
    });
    let Some((container, pod)) = container.and_then(|container| Some((container.name.clone(), container.pod()?)))
    else {
        return Err(not_running_error(service, options.index));
    };

    edited_files::warn_of_replaced(connection, &project, pod, &container).await;

    start.namespace.clone_from(&project.namespace);
    pod.name().clone_into(&mut start.pod);
    start.container = container;

    streams::connect(connection.client.exec(start).await?).await
}

impl ComposeExecArgs {
    /// The request without its container.
    pub fn request(&self, command: &[String]) -> Result<ExecStart, CliError> {
        if command.is_empty() {
            return Err(CliError::usage("the command is missing", "such as: minictl compose exec web sh"));
        }

        let process = &self.process;
        let tty = process.wants_tty();
        let mut start = ExecStart {
            stdin: process.interactive && !process.detach,
            tty,
            size: tty.then(terminal::size),
            ..ExecStart::default()
        };

        let custom = CustomCommand {
            command: Vec::new(),
            env: process.environment()?.iter().map(|(name, value)| format!("{name}={value}")).collect(),
            user: process.user.clone().unwrap_or_default(),
            working_dir: process.workdir.clone().unwrap_or_default(),
            detach: process.detach,
        };
        if custom == CustomCommand::default() {
            start.command = command.to_vec();
        } else {
            start.custom = Some(CustomCommand { command: command.to_vec(), ..custom });
        }

        Ok(start)
    }
}
