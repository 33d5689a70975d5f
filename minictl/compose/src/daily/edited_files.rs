//! Tells the user of `start`, `restart` and `exec` when an edit of a mounted file does not arrive, or breaks its
//! service. These commands have no rollout that would notice. For `up`, it finds the directories that were replaced.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use minictl_core::connection::Connection;
use minictl_core::console::print_warning;
use minictl_core::container_states::status_of;
use minictl_core::error::CliError;
use minictl_core::view::text;
use minictl_core::volumes::engine::on_this_node;
use minictl_core::waiting::{self, WatchedObjects};
use minipod_compose::data_decision::mounted_paths;
use minipod_compose::object_name;
use minipod_compose::real_files::{self, RealFile};
use minipod_proto::guarded_rollouts::{DEFAULT_WATCH_S, GuardSettings};
use minipod_proto::v1::{Object, Pod};
use minipod_proto::{Kind, Resource, templates};

use super::containers::replicas_of;
use super::deployed::DeployedProject;
use super::stopped::is_job;
use crate::data::{is_copy_outdated, snapshots};
use crate::exits::{DockerState, RequestedStart, start_again, state_of};
use crate::project::ThisMachine;
use crate::stored;

/// A container's start time is rounded down to seconds.
const START_TIME_PRECISION_MS: i64 = 1000;

/// A real file that may differ from what the last `up` has seen.
struct EditedFile<'a> {
    workload: &'a Object,
    container: String,
    path: String,
}

/// Checks the workloads named in `started`. Warns about the edits that they have not got, and fails if a container
/// exits with one that it has got.
pub async fn check_start(
    connection: &Connection,
    project: &DeployedProject,
    started: &BTreeSet<String>,
) -> Result<(), CliError> {
    let workloads: Vec<&Object> = started.iter().filter_map(|name| project.workload(name)).collect();
    let pods: Vec<Pod> = workloads.iter().map(|workload| templates::pod_of(workload).unwrap_or_default()).collect();
    if !pods.iter().any(has_mounted_files) {
        return Ok(());
    }

    let objects = stored::list(connection, &project.namespace, |_| false).await?;
    for mount in mounted_paths(&project.files) {
        let is_started = pods.iter().any(|pod| pod.spec().container(&object_name(&mount.service)).is_some());
        if is_started && is_copy_outdated(&mount, &objects) {
            let path = mount.source.display();
            let warning =
                format!("{} has a copy of {path} without your edit. Send it: minictl compose up", mount.service);
            print_warning!("{}", text::line(&warning));
        }
    }

    let mut edited = Vec::new();
    for (workload, pod) in workloads.into_iter().zip(&pods).filter(|(workload, _)| !is_job(workload)) {
        for file in real_files::of_pod(pod) {
            if !snapshots::find(&objects, &file).is_some_and(|snapshot| snapshot.matches(&ThisMachine, file.path)) {
                let path = file.path.display().to_string();
                edited.push(EditedFile { workload, container: file.container.to_owned(), path });
            }
        }
    }

    observe(connection, project, &edited).await
}

fn has_mounted_files(pod: &Pod) -> bool {
    let has_copy = pod.spec().volumes.iter().any(|volume| volume.config_map.is_some() || volume.secret.is_some());

    has_copy || !real_files::of_pod(pod).is_empty()
}

/// Watches the containers for their observation period, but no longer than its default.
async fn observe(
    connection: &Connection,
    project: &DeployedProject,
    edited: &[EditedFile<'_>],
) -> Result<(), CliError> {
    let periods = edited.iter().filter_map(|file| GuardSettings::of(file.workload.meta()));
    let Some(period_s) = periods.map(|settings| settings.watch_s.min(DEFAULT_WATCH_S)).max() else { return Ok(()) };

    let query = stored::query(&project.namespace);
    let watch = waiting::until_all(connection, Kind::Pod, &query, |pods| {
        edited.iter().find_map(|file| Some((file, failure_code(file, pods)?)))
    });
    let Ok(outcome) = tokio::time::timeout(Duration::from_secs(period_s.into()), watch).await else { return Ok(()) };

    let (failed, code) = outcome?;
    let service = project.name_of(&failed.container);
    let own = edited.iter().filter(|file| file.container == failed.container);
    let paths = Vec::from_iter(own.map(|file| file.path.as_str())).join(", ");
    Err(CliError::failed(
        text::line(&format!("service {service}: has exited with {code}, perhaps because of an edit of {paths}")),
        format!("see `minictl compose logs {service}`. {}", snapshots::RECOVERY_ADVICE),
    ))
}

fn failure_code(file: &EditedFile<'_>, pods: &WatchedObjects) -> Option<i32> {
    let replicas = replicas_of(file.workload, pods.by_name.values().filter_map(|object| object.as_pod()));

    replicas.into_iter().find_map(|pod| match state_of(pod, &file.container) {
        DockerState::Restarting { code, .. } | DockerState::Exited { code, .. } if code != 0 => Some(code),
        _ => None,
    })
}

/// Warns about each real file that was replaced after a container's start.
pub async fn warn_of_replaced(connection: &Connection, project: &DeployedProject, pod: &Pod, container: &str) {
    for file in real_files::of_pod(pod).into_iter().filter(|file| file.container == container) {
        if is_replaced(connection, pod, &file).await {
            print_warning!(
                "{} was replaced, as some editors do, so the container still has the old one. To give it the new one: \
                 minictl compose restart {}",
                text::line(&file.path.to_string_lossy()),
                project.name_of(container)
            );
        }
    }
}

/// Restarts the containers whose mounted directory was replaced by one with the same files. Theirs may be empty now.
pub async fn restart_with_replaced_directories(
    connection: &Connection,
    pods: &[&Pod],
) -> Result<Vec<RequestedStart>, CliError> {
    let mut starts = Vec::new();
    for pod in pods {
        let mut containers = BTreeSet::new();
        for file in real_files::of_pod(pod) {
            if file.path.is_dir() && is_replaced(connection, pod, &file).await {
                containers.insert(file.container);
            }
        }

        for status in containers.into_iter().filter_map(|container| status_of(pod, container)) {
            starts.push(start_again(connection, pod, status).await?);
        }
    }

    Ok(starts)
}

/// Whether the path has another inode than the running container's mount.
async fn is_replaced(connection: &Connection, pod: &Pod, file: &RealFile<'_>) -> bool {
    let (DockerState::Running { since, .. } | DockerState::Paused { since }) = state_of(pod, file.container) else {
        return false;
    };
    if creation_time_ms(file.path).is_none_or(|created| created < since.unix_ms() + START_TIME_PRECISION_MS) {
        return false;
    }

    let directory = file.path.parent().unwrap_or(file.path);
    let located = on_this_node(&connection.in_namespace(pod.namespace()), directory, pod.node_name()).await;
    located.is_some_and(|(node, _)| pod.node_name() == Some(node.as_str()))
}

/// `None` if the path is missing, or its file system has no creation times.
fn creation_time_ms(path: &Path) -> Option<i64> {
    let created = path.metadata().ok()?.created().ok()?;

    i64::try_from(created.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
}
