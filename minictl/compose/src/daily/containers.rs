//! Lists a project's containers as Docker would: one for each replica of a service, including stopped ones. No I/O.

use minictl_core::error::CliError;
use minipod_proto::v1::{Object, Pod, Time};
use minipod_proto::{Resource, node_loss, templates};

use super::deployed::{DeployedProject, DeployedService, is_pod_of};
use super::run_pods::run_of;
use super::stopped::{StopRecord, StoppedPod, is_job, is_stopped, wanted_pods};
use crate::exits::{DockerState, state_of};

/// What Docker reports for a container whose exit it has missed.
const UNKNOWN_EXIT_CODE: i32 = 255;

/// One replica of a service, or one `compose run`.
#[derive(Debug, Clone)]
pub struct ServiceContainer<'a> {
    pub service: String,
    /// Its name in the pod.
    pub name: String,
    /// Its position among the replicas, from 1 for the oldest. `None` for a `compose run`, and while it stops.
    pub number: Option<usize>,
    pub state: DockerState,
    pub place: ContainerPlace<'a>,
}

#[derive(Debug, Clone)]
pub enum ContainerPlace<'a> {
    Pod(&'a Pod),
    /// `compose stop` has removed its pod.
    Stopped(&'a Object, StoppedPod),
    /// Its workload has no pods while it is idle.
    Asleep(&'a Object),
}

impl<'a> ServiceContainer<'a> {
    pub fn pod(&self) -> Option<&'a Pod> {
        match self.place {
            ContainerPlace::Pod(pod) => Some(pod),
            ContainerPlace::Stopped(..) | ContainerPlace::Asleep(_) => None,
        }
    }

    /// Such as `web-1`.
    pub fn title(&self) -> String {
        format!("{}-{}", self.service, self.number.map_or_else(|| "run".to_owned(), |number| number.to_string()))
    }

    /// Whether `ps` shows it without `--all`.
    pub fn is_up(&self) -> bool {
        !matches!(self.state, DockerState::Created | DockerState::Exited { .. })
    }
}

/// The pods that count as the replicas of a workload, oldest first.
pub fn replicas_of<'a>(workload: &Object, pods: impl IntoIterator<Item = &'a Pod>) -> Vec<&'a Pod> {
    let mut own = Vec::from_iter(pods.into_iter().filter(|pod| is_pod_of(workload, pod) && !pod.is_terminating()));
    own.sort_by_key(|pod| (pod.meta().creation_timestamp.map(|time| time.unix_ms()), pod.name()));

    if is_job(workload) {
        // The older pods are failed attempts.
        let wanted = usize::try_from(wanted_pods(workload)).unwrap_or_default();
        own.drain(..own.len().saturating_sub(wanted));
    } else {
        own.retain(|pod| !pod.is_terminal());
    }
    own
}

/// The containers of one service, in the order of their numbers.
pub fn of_service<'a>(project: &'a DeployedProject, service: &DeployedService<'a>) -> Vec<ServiceContainer<'a>> {
    let workload = service.workload;
    let mut found = Vec::new();

    // With an unreadable record, the service is known to be stopped, but not how it has exited.
    let stop_record = StopRecord::of(workload).unwrap_or_else(|_| Some(StopRecord::default()));
    if let Some(mut record) = stop_record {
        let has_pods = project.pods.iter().any(|pod| is_pod_of(workload, pod) && !pod.is_terminal());
        if has_pods {
            record.pods.clear();
        } else if record.pods.is_empty() {
            // A complete record has no pods if the service was asleep, or between two pods.
            let code = if record.time.is_some() { 0 } else { UNKNOWN_EXIT_CODE };
            let exit_codes = [(service.container.clone(), code)].into();
            record.pods.push(StoppedPod { name: workload.meta().name.clone(), uid: String::new(), exit_codes });
        }

        for pod in record.pods {
            let code = pod.exit_codes.get(&service.container);
            let state =
                code.map_or(DockerState::Created, |code| DockerState::Exited { code: *code, since: record.time });
            found.push((state, ContainerPlace::Stopped(workload, pod)));
        }
    } else {
        for pod in replicas_of(workload, &project.pods) {
            found.push((state_of(pod, &service.container), ContainerPlace::Pod(pod)));
        }
    }

    if found.is_empty() && templates::stopped_state(workload).is_some() {
        found.push((DockerState::Paused { since: Time::default() }, ContainerPlace::Asleep(workload)));
    }

    let mut containers = Vec::new();
    for (position, (state, place)) in found.into_iter().enumerate() {
        let name = service.container.clone();
        containers.push(ServiceContainer {
            service: service.name.clone(),
            name,
            number: Some(position + 1),
            state,
            place,
        });
    }
    containers
}

/// The containers of all services, then those of `compose run`, and then those that have not stopped yet.
pub fn of_project(project: &DeployedProject) -> Vec<ServiceContainer<'_>> {
    let mut containers = Vec::from_iter(project.services().iter().flat_map(|service| of_service(project, service)));

    for pod in project.pods.iter().filter(|pod| !pod.is_terminating()) {
        let Some(name) = run_of(pod.meta()) else { continue };
        containers.push(ServiceContainer {
            service: project.name_of(name),
            name: name.to_owned(),
            number: None,
            state: state_of(pod, name),
            place: ContainerPlace::Pod(pod),
        });
    }

    for pod in project.pods.iter().filter(|pod| is_stopping(project, pod)) {
        for name in pod.spec().containers.iter().map(|container| &container.name) {
            containers.push(ServiceContainer {
                service: project.name_of(name),
                name: name.clone(),
                number: None,
                state: state_of(pod, name),
                place: ContainerPlace::Pod(pod),
            });
        }
    }

    containers
}

/// Whether a pod may still run although its service is stopped or removed, or its node is unreachable. The pods that a
/// rollout or a lower replica count removes do not count otherwise.
fn is_stopping(project: &DeployedProject, pod: &Pod) -> bool {
    match project.workloads.iter().find(|workload| is_pod_of(workload, pod)) {
        _ if pod.is_terminal() => false,
        Some(workload) if is_stopped(workload) => true,
        Some(_) => pod.is_terminating() && node_loss::has_stale_status(pod),
        None => pod.is_terminating(),
    }
}

/// The error for a service that lacks the container that a command needs. `index` is `--index`.
pub fn not_running_error(service: &str, index: Option<usize>) -> CliError {
    let message = match index {
        Some(index) => format!("service {service:?} is not running container #{index}"),
        None => format!("service {service:?} is not running"),
    };
    CliError::failed(message, "see its containers: minictl compose ps --all")
}
