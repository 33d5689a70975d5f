//! Starts or restarts one workload, and waits for its containers.

use std::time::Duration;

use minictl_core::commands::restart;
use minictl_core::connection::Connection;
use minictl_core::console::print_progress;
use minictl_core::error::CliError;
use minictl_core::sleep_workloads::SleepWorkload;
use minictl_core::view::text;
use minictl_core::waking::{self, AwaitedPods};
use minictl_core::{objects, waiting};
use minipod_api_types::{Job, KindContent};
use minipod_client::ClientError;
use minipod_proto::v1::{Object, ObjectMeta, Pod};
use minipod_proto::{Kind, Resource, sleep, templates};
use tokio::time::timeout_at;

use crate::changes::job_failure;
use crate::daily::containers::replicas_of;
use crate::daily::deployed::{DeployedProject, is_pod_of};
use crate::daily::progress::{self, StartProgress};
use crate::daily::stopped::{self, has_finished, is_job};
use crate::daily::until_lasting_fault;
use crate::exits::{DockerState, RequestedStart, state_of};
use crate::record::StartCondition;
use crate::stored;

/// How long a sleeping service stays awake after it has started.
const KEEP_AWAKE: Duration = Duration::from_secs(5);

/// What happens to the containers that run already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunningContainers {
    Keep,
    Restart { grace_seconds: Option<u32> },
}

#[derive(Clone, Copy)]
pub struct WorkloadStart<'a> {
    pub connection: &'a Connection,
    pub project: &'a DeployedProject,
    pub running: RunningContainers,
    /// The time for one workload, in addition to the grace period of a restart.
    pub timeout: Duration,
}

impl WorkloadStart<'_> {
    /// Starts the workload `name`, and waits for `goal`. `only` limits the containers; empty means all.
    pub async fn run(self, name: &str, only: &[String], goal: StartCondition) -> Result<(), CliError> {
        let Some(stored) = self.project.workload(name) else { return Ok(()) };
        let is_restart = self.running != RunningContainers::Keep;
        let was_stopped = stopped::is_stopped(stored);
        let is_asleep = templates::stopped_state(stored).is_some();
        if !was_stopped && (stopped::wanted_pods(stored) == 0 || (is_asleep && !is_restart)) {
            return Ok(());
        }

        let mut requested = Vec::new();
        let mut workload = stored.clone();
        if is_job(stored) && (has_finished(stored) || was_stopped || is_restart) {
            workload = self.run_again(stored).await?;
        } else if was_stopped && let Some(patch) = stopped::start_patch(stored)? {
            workload = stopped::patch(self.connection, stored, &patch).await?;
            self.wake(&workload).await?;
        } else if !is_job(stored) {
            if is_restart {
                self.wake(stored).await?;
            }
            requested = self.restart_containers(stored, only).await?;
        }

        let title = self.project.name_of(name);
        self.wait(&workload, &requested, goal).await.map_err(|error| match error {
            WaitError::Request(error) => error,
            WaitError::NotReached(why) => {
                let hint = format!("see: minictl why {} -n {}", objects::name(stored), self.project.namespace);
                CliError::failed(text::line(&format!("service {title}: {why}")), hint)
            }
        })?;

        print_progress!("{}: {}", text::line(&title), if is_restart { "restarted" } else { "started" });
        Ok(())
    }

    /// Wakes a workload that may be asleep, and waits for its pods.
    async fn wake(self, workload: &Object) -> Result<(), CliError> {
        let meta = workload.meta();
        if !meta.annotations.contains_key(sleep::AFTER) {
            return Ok(());
        }

        let woken = self.connection.client.wake(Kind::Deployment, &meta.namespace, &meta.name, KEEP_AWAKE, "compose");
        let Some(sleeper) = SleepWorkload::of(woken.await?) else { return Ok(()) };
        waking::until_awake(self.connection, &sleeper, AwaitedPods::All, self.timeout).await
    }

    async fn restart_containers(self, workload: &Object, only: &[String]) -> Result<Vec<RequestedStart>, CliError> {
        // An earlier wave may have taken long, so the pods are read again. Those that a wake-up has created are new.
        let pods = self.connection.client.list::<Pod>(&stored::query(&self.project.namespace)).await?.items;
        let mut replicas = replicas_of(workload, &pods);
        replicas.retain(|pod| self.project.pods.iter().any(|known| known.uid() == pod.uid()));

        let mut services = self.project.services();
        services.retain(|service| service.workload.meta().uid == workload.meta().uid);
        services.retain(|service| only.is_empty() || only.contains(&service.container));

        let mut requested = Vec::new();
        for pod in replicas {
            for service in &services {
                let grace_seconds = match (state_of(pod, &service.container), self.running) {
                    (DockerState::Exited { .. }, _) => None,
                    (DockerState::Created, _) | (_, RunningContainers::Keep) => continue,
                    (_, RunningContainers::Restart { grace_seconds }) => grace_seconds,
                };

                let before = restart::request(self.connection, pod, &service.container, grace_seconds).await?;
                let pod_uid = pod.uid().to_owned();
                requested.push(RequestedStart { pod_uid, container: before.name, restart_count: before.restart_count });
            }
        }

        Ok(requested)
    }

    /// Replaces a Job by a copy, once its pods have stopped.
    async fn run_again(self, job: &Object) -> Result<Object, CliError> {
        let client = &self.connection.client;
        let copy = fresh_copy(job);

        // The Job must not be lost because its copy is refused. Its name and its share of a quota are still taken.
        if let Err(error @ ClientError::Invalid { .. }) = client.create_object(copy.clone(), true).await {
            return Err(error.into());
        }
        if let RunningContainers::Restart { grace_seconds: Some(seconds) } = self.running {
            let name = std::slice::from_ref(&job.meta().name);
            stopped::set_stop_timeout(self.connection, &self.project.namespace, name, seconds).await?;
        }

        stored::remove(self.connection, &[job], self.timeout).await?;
        for pod in self.project.pods.iter().filter(|pod| is_pod_of(job, pod) && !pod.is_terminal()) {
            waiting::for_termination(self.connection, pod).await?;
        }
        Ok(client.create_object(copy, false).await?)
    }

    async fn wait(
        self,
        workload: &Object,
        requested: &[RequestedStart],
        goal: StartCondition,
    ) -> Result<(), WaitError> {
        let own_grace = templates::pod_of(workload).unwrap_or_default().spec().grace_seconds().unsigned_abs();
        let grace = match self.running {
            RunningContainers::Keep => 0,
            RunningContainers::Restart { grace_seconds } => grace_seconds.map_or(own_grace, u64::from),
        };
        let limit = self.timeout.saturating_add(Duration::from_secs(grace));

        let meta = workload.meta();
        let mut last = StartProgress::Waiting("has not completed".to_owned());
        let watch = async {
            // A Job's pod may fail and be retried.
            if is_job(workload) && goal != StartCondition::Started {
                return waiting::until(self.connection, Kind::Job, (&meta.namespace, &meta.name), job_outcome).await;
            }

            waiting::until_all(self.connection, Kind::Pod, &stored::query(&meta.namespace), |watched| {
                let replicas = replicas_of(workload, watched.by_name.values().filter_map(|object| object.as_pod()));
                match progress::of_workload(workload, &replicas, requested, goal) {
                    waiting @ StartProgress::Waiting(_) => last = waiting,
                    outcome => return Some(outcome),
                }
                None
            })
            .await
        };

        let fault = until_lasting_fault(self.connection, &meta.namespace, |pod| is_pod_of(workload, pod));
        let outcome = tokio::select! {
            outcome = timeout_at(waiting::deadline(limit), watch) => outcome,
            why = fault => return Err(WaitError::NotReached(format!("cannot start: {why}"))),
        };
        match outcome.unwrap_or(Ok(last))? {
            StartProgress::Reached => Ok(()),
            StartProgress::Failed(why) => Err(WaitError::NotReached(why)),
            StartProgress::Waiting(state) => {
                Err(WaitError::NotReached(format!("after {} s: {state}", limit.as_secs())))
            }
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum WaitError {
    #[error(transparent)]
    Request(#[from] CliError),
    #[error("{0}")]
    NotReached(String),
}

fn job_outcome(job: Option<&Object>) -> Option<StartProgress> {
    let Some(job) = job else { return Some(StartProgress::Failed("was deleted".to_owned())) };
    match job_failure(job) {
        Some(why) => Some(StartProgress::Failed(why)),
        None => has_finished(job).then_some(StartProgress::Reached),
    }
}

/// A Job that runs the same pods again. The API server replaces the selector and the labels of the old one.
fn fresh_copy(job: &Object) -> Object {
    let old = job.meta();
    let mut meta = ObjectMeta {
        name: old.name.clone(),
        namespace: old.namespace.clone(),
        labels: old.labels.clone(),
        annotations: old.annotations.clone(),
        ..ObjectMeta::default()
    };
    meta.annotations.remove(minipod_compose::STOP_ANNOTATION);

    let mut spec = Job::of(job).spec;
    spec.suspend = Some(false);
    Job { spec, ..Job::default() }.to_document(meta).into()
}
