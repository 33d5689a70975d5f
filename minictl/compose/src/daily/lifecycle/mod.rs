//! `compose stop`, `start` and `restart`. They act on the workloads in the cluster, and apply no change of the files.

mod host_paths;
mod starting;
mod stopping;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use futures_util::future::{join_all, try_join_all};
use minictl_core::args::duration_or_unlimited;
use minictl_core::connection::Connection;
use minictl_core::console::{print_note, print_progress};
use minictl_core::error::CliError;
use minictl_core::view::text;
use minipod_compose::object_name;
use minipod_compose_file::ComposeOptions;

use self::starting::{RunningContainers, WorkloadStart};
use super::deployed::DeployedProject;
use super::order::{self, DependencyGraph};
use super::{edited_files, stopped};
use crate::docker_data::{self, DockerSharingArgs};
use crate::docker_versions::{self, EngineArgs};
use crate::record::StartCondition;
use crate::trials;

/// How long a workload may take to stop or to start, in addition to its grace period.
const WAIT_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug, Args)]
pub struct ComposeStopArgs {
    /// Services to stop [default: all].
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Seconds between the stop signal and SIGKILL [default: each service's stop_grace_period].
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u32>,
    #[command(flatten)]
    engine: EngineArgs,
}

#[derive(Debug, Args)]
pub struct ComposeStartArgs {
    /// Services to start, with their dependencies [default: all].
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Wait until the services are healthy.
    #[arg(long)]
    wait: bool,
    /// Maximum time to wait for each service; 0 waits forever.
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = duration_or_unlimited)]
    wait_timeout: Duration,
    #[command(flatten)]
    docker: DockerSharingArgs,
}

#[derive(Debug, Args)]
pub struct ComposeRestartArgs {
    /// Services to restart [default: all].
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Seconds between the stop signal and SIGKILL [default: each service's stop_grace_period].
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u32>,
    /// Don't restart the services whose depends_on has `restart: true`.
    #[arg(long)]
    no_deps: bool,
    #[command(flatten)]
    docker: DockerSharingArgs,
}

pub async fn stop(
    connection: &Connection,
    project: &ComposeOptions,
    options: &ComposeStopArgs,
) -> Result<(), CliError> {
    let project = DeployedProject::read_with_order(connection, project, &options.services).await?;
    trials::check_none(&project.workloads)?;
    let selected = project.select(&options.services);
    let chosen = order::workloads_of(&selected);

    for other in project.services().iter().filter(|other| chosen.contains(&other.workload.meta().name)) {
        if selected.iter().all(|service| service.container != other.container) {
            print_note!("{} stops too, because it is in the same pod", other.name);
        }
    }

    for wave in order::start_waves(&project, &chosen).iter().rev() {
        stopped::keep_files(connection, &project.namespace, wave).await?;
        if let Some(seconds) = options.timeout {
            stopped::set_stop_timeout(connection, &project.namespace, wave, seconds).await?;
        }

        let workloads = wave.iter().filter_map(|name| project.workload(name));
        // A cancelled stop would not record its pods.
        let results = join_all(workloads.map(|workload| stopping::stop(connection, workload, options.timeout))).await;
        for (name, result) in wave.iter().zip(results) {
            result?;
            print_progress!("{}: stopped", text::line(&project.name_of(name)));
        }
    }

    docker_versions::warn_of_other_versions(connection, &project.namespace, &options.engine).await;
    Ok(())
}

pub async fn start(
    connection: &Connection,
    project: &ComposeOptions,
    options: &ComposeStartArgs,
) -> Result<(), CliError> {
    let project = DeployedProject::read_with_order(connection, project, &options.services).await?;
    let mut selected = project.select(&options.services);
    selected.retain(|service| stopped::is_stopped(service.workload) || stopped::wanted_pods(service.workload) > 0);

    let is_missing = |name: &&String| selected.iter().all(|service| service.container != object_name(name));
    let hint = "create it with: minictl compose up";
    if let Some(name) = options.services.iter().find(is_missing) {
        return Err(CliError::failed(format!("service {name:?} has no container to start"), hint));
    }
    if selected.is_empty() {
        return Err(CliError::failed(format!("the project {} has no container to start", project.namespace), hint));
    }

    let graph = DependencyGraph::of(&project);
    let chosen = graph.with_dependencies(order::workloads_of(&selected));
    let workloads = chosen.iter().filter_map(|name| project.workload(name));
    stopped::check_records(workloads.clone())?;
    host_paths::check(connection, workloads.clone()).await?;
    docker_data::check_start(connection, &options.docker, &project.files.name, workloads).await?;

    let least = if options.wait { StartCondition::Healthy } else { StartCondition::Started };
    let start = WorkloadStart {
        connection,
        project: &project,
        running: RunningContainers::Keep,
        timeout: options.wait_timeout,
    };

    for wave in order::start_waves(&project, &chosen) {
        let starts = wave.iter().map(|name| start.run(name, &[], graph.goal_of(name, &chosen).max(least)));
        try_join_all(starts).await?;
    }

    edited_files::check_start(connection, &project, &chosen).await
}

pub async fn restart(
    connection: &Connection,
    project: &ComposeOptions,
    options: &ComposeRestartArgs,
) -> Result<(), CliError> {
    let project = DeployedProject::read_with_order(connection, project, &options.services).await?;
    let selected = project.select(&options.services);
    let graph = DependencyGraph::of(&project);
    let named = order::workloads_of(&selected);
    let chosen: BTreeSet<String> = if options.no_deps { named.clone() } else { graph.with_followers(named.clone()) };

    let workloads = chosen.iter().filter_map(|name| project.workload(name));
    stopped::check_records(workloads.clone())?;
    host_paths::check(connection, workloads.clone()).await?;
    host_paths::check_real_files(connection, &selected).await?;
    docker_data::check_start(connection, &options.docker, &project.files.name, workloads).await?;

    let containers = Vec::from_iter(selected.into_iter().map(|service| service.container));
    let running = RunningContainers::Restart { grace_seconds: options.timeout };
    let start = WorkloadStart { connection, project: &project, running, timeout: WAIT_TIMEOUT };

    for wave in order::start_waves(&project, &chosen) {
        let mut starts = Vec::new();
        for name in &wave {
            let only = if named.contains(name) { containers.as_slice() } else { &[] };
            starts.push(start.run(name, only, graph.goal_of(name, &chosen)));
        }
        try_join_all(starts).await?;
    }

    edited_files::check_start(connection, &project, &chosen).await
}
