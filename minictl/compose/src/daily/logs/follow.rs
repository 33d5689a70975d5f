//! `compose logs --follow`: starts a reader for each run of each container, until no service runs any more.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use minictl_core::console::print_warning;
use minictl_core::container_states::status_of;
use minictl_core::error::CliError;
use minictl_core::waiting;
use minipod_client::ClientError;
use minipod_proto::v1::Pod;
use minipod_proto::{Kind, Resource};
use tokio::sync::watch;
use tokio::time::sleep;

use super::LogSession;
use super::reader::{LogPosition, LogReader};
use crate::daily::containers::{ServiceContainer, of_service};
use crate::daily::deployed::DeployedProject;
use crate::daily::stopped::{has_finished, is_job, wanted_pods};
use crate::exits::DockerState;
use crate::stored;

/// The delay before a broken log is requested again, and between checks of the workloads while no log is open.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The latest run of a container that has started.
pub(super) struct LatestRun {
    pub pod: String,
    pod_uid: String,
    pub restart_count: i32,
}

impl LatestRun {
    pub fn of(container: &ServiceContainer<'_>) -> Option<LatestRun> {
        let pod = container.pod()?;
        let restart_count = status_of(pod, &container.name)?.restart_count;
        let run = LatestRun { pod: pod.name().to_owned(), pod_uid: pod.uid().to_owned(), restart_count };
        (container.state != DockerState::Created).then_some(run)
    }
}

/// A container's pod UID and name.
type ContainerKey = (String, String);

/// How far a container's log is printed.
#[derive(Default)]
struct FollowedLog {
    position: LogPosition,
    is_open: bool,
    /// The restart count of the last run whose log has ended.
    finished_run: Option<i32>,
    has_reported_error: bool,
}

/// The result of reading one run.
struct EndedRead {
    key: ContainerKey,
    title: String,
    restart_count: i32,
    position: LogPosition,
    result: Result<(), CliError>,
}

pub(super) async fn run(session: &LogSession<'_>, project: DeployedProject) -> Result<(), CliError> {
    let (sender, receiver) = watch::channel(Vec::new());
    let query = stored::query(&session.namespace);
    let watch_pods = waiting::until_all(session.connection, Kind::Pod, &query, |watched| {
        sender.send_replace(watched.by_name.values().filter_map(|object| object.as_pod()).cloned().collect());
        None::<Infallible>
    });

    tokio::select! {
        Err(error) = watch_pods => Err(error),
        result = read_all(session, project, receiver) => result,
    }
}

async fn read_all(
    session: &LogSession<'_>,
    mut project: DeployedProject,
    mut pods: watch::Receiver<Vec<Pod>>,
) -> Result<(), CliError> {
    let mut logs: BTreeMap<ContainerKey, FollowedLog> = BTreeMap::new();
    let mut reads = FuturesUnordered::new();
    let mut first_position = LogPosition::first(session.options);
    let mut is_fresh = true;

    loop {
        for container in session.options.containers(&project) {
            let Some(run) = LatestRun::of(&container) else { continue };
            let key = (run.pod_uid, container.name.clone());
            let log = logs.entry(key.clone()).or_insert(FollowedLog { position: first_position, ..Default::default() });
            if !log.is_open && log.finished_run.is_none_or(|finished| finished < run.restart_count) {
                log.is_open = true;
                let reader = session.reader(&container, &run.pod);
                reads.push(read(reader, key, container.title(), run.restart_count, log.position));
            }
        }

        // `--tail` limits only what was written before the command began.
        first_position.tail = None;
        logs.retain(|(uid, _), log| log.is_open || project.pods.iter().any(|pod| pod.uid() == uid));
        if reads.is_empty() && is_fresh && !may_write_more(session, &project) {
            return Ok(());
        }

        is_fresh = false;
        tokio::select! {
            Some(ended) = reads.next() => note_end(logs.entry(ended.key.clone()).or_default(), ended, &project)?,
            Ok(()) = pods.changed() => project.pods.clone_from(&pods.borrow_and_update()),
            () = sleep(RETRY_INTERVAL), if reads.is_empty() => match project.refresh(session.connection).await {
                // The watch of the pods decides how long an outage may last.
                Err(CliError::Client(error)) if waiting::is_temporary(&error) => {}
                refreshed => is_fresh = refreshed.map(|()| true)?,
            },
        }
    }
}

async fn read(
    reader: LogReader<'_>,
    key: ContainerKey,
    title: String,
    restart_count: i32,
    mut position: LogPosition,
) -> EndedRead {
    let result = reader.print(&mut position, restart_count).await;
    if matches!(result, Err(CliError::Client(_))) {
        sleep(RETRY_INTERVAL).await;
    }

    EndedRead { key, title, restart_count, position, result }
}

fn note_end(log: &mut FollowedLog, ended: EndedRead, project: &DeployedProject) -> Result<(), CliError> {
    log.is_open = false;
    log.position = ended.position;

    match ended.result {
        Ok(()) => {
            log.finished_run = Some(ended.restart_count);
            log.has_reported_error = false;
            if log.position.tail.is_some() {
                // No line has moved the position, so the next run is read without its predecessor, but completely.
                log.position.tail = Some(i64::MAX);
            }
        }
        Err(CliError::Client(error)) if !matches!(error, ClientError::Denied { .. }) => {
            let is_wanted = project.pods.iter().any(|pod| pod.uid() == ended.key.0 && !pod.is_terminating());
            if is_wanted && !std::mem::replace(&mut log.has_reported_error, true) {
                print_warning!("the log of {} is interrupted: {error}", ended.title);
            }
        }
        Err(error) => return Err(error),
    }

    Ok(())
}

/// Whether a selected service runs, sleeps, or is about to start.
fn may_write_more(session: &LogSession<'_>, project: &DeployedProject) -> bool {
    project.select(&session.options.services).iter().any(|service| {
        if wanted_pods(service.workload) == 0 || has_finished(service.workload) {
            return false;
        }

        let containers = of_service(project, service);
        let has_exited = |container: &ServiceContainer<'_>| matches!(container.state, DockerState::Exited { .. });
        is_job(service.workload) || containers.is_empty() || !containers.iter().all(has_exited)
    })
}
