//! Derives the progress of each service of `minictl compose up` from the watched objects. No I/O.
//!
//! A *group* is the set of services that share one workload. Deployments use guarded rollouts ("releases" in the API):
//! the controller observes new pods for a while, and rolls back if they fail.

use std::collections::BTreeSet;
use std::time::Duration;

use minictl_core::container_states::{is_running, statuses, terminated_state};
use minictl_core::fields;
use minictl_core::rollouts::view::guarded_rollout;
use minictl_core::rollouts::view::progress::{self, UpdateProgress};
use minictl_core::view::pod_problem;
use minictl_core::waiting::WatchedObjects;
use minipod_api_types::Deployment;
use minipod_compose_file::DependencyCondition;
use minipod_diagnosis::{Cause, Context, Diagnosis, diagnose, diagnose_containers};
use minipod_proto::container_exits::{final_exit, has_completed};
use minipod_proto::guarded_rollouts::{GuardSettings, GuardVerdict, RolloutPhase, WATCH};
use minipod_proto::sleep::Sleeping;
use minipod_proto::v1::{ContainerStatus, Event, Object, Pod, object};
use minipod_proto::{Kind, Phase, Resource, claims, templates};

use super::changes::{ServiceGroup, claims_of, job_failure};
use super::exits::RequestedStart;
use super::stored::service_of;

/// How long a Job may be blocked. Rollouts have the same limit.
const MAX_BLOCKED_TIME: Duration = Duration::from_secs(30);
/// The default of `progressDeadlineSeconds`, as in Kubernetes.
const DEFAULT_PROGRESS_DEADLINE_S: u64 = 600;

/// The text of [`GroupStage::Done`] for a group whose containers have all completed.
pub const EXITED: &str = "has exited with code 0";

/// The workloads and the pods of a project.
#[derive(Clone, Default)]
pub struct WatchedProject {
    pub deployments: WatchedObjects,
    pub jobs: WatchedObjects,
    pub pods: WatchedObjects,
    /// The namespace's events. Empty without a Job, or without permission to read them.
    pub events: WatchedObjects,
}

impl WatchedProject {
    pub fn workloads(&self, kind: Option<Kind>) -> &WatchedObjects {
        if kind == Some(Kind::Job) { &self.jobs } else { &self.deployments }
    }

    fn all_pods(&self) -> impl Iterator<Item = &Pod> {
        self.pods.by_name.values().filter_map(|pod| pod.as_pod())
    }

    /// The pods of a workload's newest revision that are not terminating. None while its verdict is unreadable.
    pub fn pods_of<'a>(&'a self, workload: &'a Object) -> impl Iterator<Item = &'a Pod> {
        let meta = workload.meta();
        let verdict = GuardVerdict::of(workload.meta());
        self.all_pods().filter(move |pod| {
            let Some(owner) = pod.meta().controller().filter(|_| !pod.is_terminating()) else { return false };
            match &verdict {
                Ok(Some(verdict)) => owner.name == verdict.set,
                Ok(None) if workload.kind_of() == Some(Kind::Job) => owner.uid == meta.uid,
                Ok(None) => service_of(pod.meta()) == Some(meta.name.as_str()),
                Err(_) => false,
            }
        })
    }

    /// The newest event of an object, if it is a warning. Only events report a rejected pod or a failed mount.
    fn last_warning(&self, uid: &str) -> Option<&Event> {
        let events = self.events.by_name.values().filter_map(|listed| match &listed.kind {
            Some(object::Kind::Event(event)) => Some((listed.meta().resource_version.parse::<i64>().ok(), event)),
            _ => None,
        });

        // The scheduler's event may arrive after those of the node.
        let own = events.filter(|(_, event)| {
            event.reason != "Scheduled" && event.involved_object.as_ref().is_some_and(|about| about.uid == uid)
        });
        let (_, newest) = own.max_by_key(|(version, _)| *version)?;
        (newest.r#type == "Warning").then_some(newest)
    }

    /// The newest warning about a pod of this group that is not ready.
    pub fn warning_about(&self, group: &ServiceGroup) -> Option<&str> {
        let workload = self.workloads(group.workload.kind_of()).by_name.get(&group.workload.meta().name)?;
        let mut unready = self.pods_of(workload).filter(|pod| !pod.condition_true("Ready"));
        unready.find_map(|pod| self.last_warning(pod.uid())).map(|event| event.message.as_str())
    }

    /// Why a Job cannot run a pod. `None` if a pod is running or starting.
    fn blocker(&self, job: &Object, pods: &[&Pod]) -> Option<String> {
        let mut cause = None;
        for pod in pods.iter().copied().filter(|pod| !pod.is_terminal()) {
            if pod.phase() == Phase::Running || awaits_upload(pod) {
                return None;
            }
            cause = Some(if pod.node_name().is_none() || diagnose(pod, &Context::default()).is_fault() {
                pod_problem(&[pod])?
            } else {
                format!("pod {} cannot start: {}", pod.name(), self.last_warning(pod.uid())?.message)
            });
        }

        cause.or_else(|| match self.last_warning(&job.meta().uid) {
            Some(refusal) => Some(format!("gets no pod: {}", refusal.message)),
            None => pods.is_empty().then(|| "has no pod yet".to_owned()),
        })
    }

    /// Whether a Deployment's latest rollout has failed, or its pods keep failing after it completed.
    pub fn has_failed(&self, deployment: &Object) -> bool {
        let has_failing_pod = || self.pods_of(deployment).any(|pod| failing_container(pod).is_some());
        guarded_rollout::failure(deployment).is_some()
            || (!guarded_rollout::is_undecided(deployment.meta()) && has_failing_pod())
    }

    /// Whether a change now would replace the pods of a first rollout before they qualify as a rollback target.
    fn is_becoming_rollback_target(&self, group: &ServiceGroup) -> bool {
        self.deployments.by_name.get(&group.workload.meta().name).is_some_and(|deployment| {
            may_roll_back(deployment) && can_skip_observation(deployment, &Vec::from_iter(self.pods_of(deployment)))
        })
    }

    /// Whether a container of the group's newest revision has run, and stays exited.
    fn has_exited_container(&self, group: &ServiceGroup) -> bool {
        let Some(deployment) = self.deployments.by_name.get(&group.workload.meta().name) else { return false };
        self.pods_of(deployment).any(|pod| statuses(pod).any(|status| final_exit(pod, status).is_some()))
    }

    /// A pod that has outlived its workload, and shares its name or a PVC with this group.
    fn predecessor_of(&self, group: &ServiceGroup) -> Option<&Pod> {
        self.all_pods().filter(|pod| !pod.is_terminal()).find(|pod| {
            let (Some(owner), Some(service)) = (pod.meta().controller(), service_of(pod.meta())) else { return false };
            !self.workloads(Kind::from_name(&owner.kind)).by_name.contains_key(service)
                && (service == group.workload.meta().name
                    || claims::of_pod(pod).iter().any(|claim| group.claims.contains(*claim)))
        })
    }

    /// A pod of this group that waits for the initial content of a volume.
    pub fn awaiting_upload(&self, group: &ServiceGroup) -> Option<&Pod> {
        let mut own = self.all_pods().filter(|pod| service_of(pod.meta()) == Some(group.workload.meta().name.as_str()));
        own.find(|pod| !pod.is_terminating() && awaits_upload(pod))
    }
}

/// A group's objects as returned by the API server.
pub struct AppliedGroup {
    pub workload: Object,
    pub needs: Vec<Object>,
    /// The exited containers that were started again.
    pub started: Vec<RequestedStart>,
}

/// The progress of a group. Each string completes a sentence about the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupStage {
    /// Its objects must not be applied yet.
    Waiting(String),
    /// Its objects are to be applied now.
    Due,
    Starting(String),
    /// Something keeps a Job from running a pod.
    Blocked(String),
    /// A container of its current template runs or has run.
    Started(String),
    /// All its new pods are ready, and the rollout is still in its observation period.
    Healthy,
    Done(&'static str),
    Failed(String),
    /// A dependency has failed, so the group stays as it was.
    Skipped(String),
}

impl GroupStage {
    pub fn is_final(&self) -> bool {
        matches!(self, GroupStage::Done(_) | GroupStage::Failed(_) | GroupStage::Skipped(_))
    }

    pub fn text(&self) -> &str {
        match self {
            GroupStage::Due => "starts",
            GroupStage::Healthy => "is ready, and is observed for faults",
            GroupStage::Done(text) => text,
            GroupStage::Waiting(text)
            | GroupStage::Starting(text)
            | GroupStage::Blocked(text)
            | GroupStage::Started(text)
            | GroupStage::Failed(text)
            | GroupStage::Skipped(text) => text,
        }
    }

    /// Whether the dependents of `group`, which is in this stage, may start.
    fn meets(&self, condition: DependencyCondition, group: &ServiceGroup, project: &WatchedProject) -> bool {
        match self {
            GroupStage::Done(_) => true,
            GroupStage::Failed(_) => condition == DependencyCondition::Started && project.has_exited_container(group),
            // Without a healthcheck, a container is ready even if it exits a moment later.
            GroupStage::Healthy if !has_healthchecks(group.workload) => condition == DependencyCondition::Started,
            GroupStage::Healthy => condition != DependencyCondition::CompletedSuccessfully,
            GroupStage::Started(_) => condition == DependencyCondition::Started,
            _ => false,
        }
    }
}

fn has_healthchecks(workload: &Object) -> bool {
    let Some(pod) = templates::pod_of(workload) else { return false };
    pod.spec().containers.iter().all(|container| container.readiness_probe.is_some())
}

/// The stage of a group that is not applied yet. `stages` are those of `groups`.
pub fn before_apply(
    group: &ServiceGroup,
    groups: &[ServiceGroup],
    stages: &[GroupStage],
    project: &WatchedProject,
) -> GroupStage {
    let mut open = Vec::new();
    for awaited in &group.waits_for {
        let title = &groups[awaited.position].title;
        let stage = &stages[awaited.position];
        match stage {
            _ if stage.meets(awaited.condition, &groups[awaited.position], project) => {}
            _ if !stage.is_final() => open.push(title.as_str()),
            _ if awaited.is_required => {
                return GroupStage::Skipped(format!("is left as it was, because it needs {title}"));
            }
            _ => {}
        }
    }

    match project.predecessor_of(group) {
        _ if !open.is_empty() => GroupStage::Waiting(format!("waits for {}", open.join(", "))),
        Some(pod) => GroupStage::Waiting(format!("waits for the end of pod {}", pod.name())),
        None if project.is_becoming_rollback_target(group) => {
            GroupStage::Waiting("waits for the end of its last rollout".to_owned())
        }
        None => GroupStage::Due,
    }
}

/// The stage of a group that was applied `waited` ago. For a Job, that is the time for which it has been blocked.
pub fn after_apply(applied: &AppliedGroup, waited: Duration, project: &WatchedProject) -> GroupStage {
    let written = applied.workload.meta();
    let watched = project.workloads(applied.workload.kind_of());
    if watched.revision < written.resource_version.parse().unwrap_or(0) {
        return GroupStage::Starting("starts".to_owned());
    }

    let Some(workload) = watched.by_name.get(&written.name) else {
        return GroupStage::Failed("was deleted".to_owned());
    };
    let pods: Vec<&Pod> = project.pods_of(workload).collect();
    if workload.kind_of() == Some(Kind::Job) {
        of_job(workload, &pods, project, waited)
    } else if applied.started.iter().any(|start| pods.iter().any(|pod| start.is_pending_in(pod))) {
        GroupStage::Starting("starts".to_owned())
    } else {
        of_deployment(workload, applied, &pods, waited)
    }
}

fn of_job(job: &Object, pods: &[&Pod], project: &WatchedProject, blocked_for: Duration) -> GroupStage {
    if fields::conditions(job).iter().any(|end| end.r#type == "Complete" && end.status == "True") {
        return GroupStage::Done("is complete");
    }

    match job_failure(job) {
        Some(cause) => GroupStage::Failed(format!("has failed: {}", pod_problem(pods).unwrap_or(cause))),
        None => repeated_failure(pods).unwrap_or_else(|| match project.blocker(job, pods) {
            None => under_way(pods, "is not complete yet".to_owned()),
            Some(cause) if blocked_for < MAX_BLOCKED_TIME => GroupStage::Blocked(cause),
            Some(cause) => GroupStage::Failed(format!("cannot run for {} s: {cause}", MAX_BLOCKED_TIME.as_secs())),
        }),
    }
}

/// Whether a Deployment's status is about what `up` has written.
fn is_seen(deployment: &Object, applied: &AppliedGroup) -> bool {
    let generation = deployment.meta().generation;

    generation >= applied.workload.meta().generation
        && Deployment::of(deployment).status.observed_generation >= generation
        && !guarded_rollout::awaits_changes(deployment)
        && !guarded_rollout::has_pending_request(deployment.meta())
        && applied.needs.iter().all(|source| guarded_rollout::has_seen(deployment, source))
}

/// The ReplicaSet that an applied group is to run. `None` until its controller has chosen one.
pub fn chosen_set(applied: &AppliedGroup, project: &WatchedProject) -> Option<String> {
    let deployment = project.deployments.by_name.get(&applied.workload.meta().name)?;
    let verdict = GuardVerdict::of(deployment.meta()).ok()??;

    is_seen(deployment, applied).then_some(verdict.set)
}

fn of_deployment(object: &Object, applied: &AppliedGroup, pods: &[&Pod], waited: Duration) -> GroupStage {
    let phase = match GuardVerdict::of(object.meta()) {
        Ok(verdict) => verdict.map(|verdict| verdict.phase),
        Err(error) => return GroupStage::Failed(error.to_string()),
    };

    let Deployment { spec, status, .. } = Deployment::of(object);
    if !is_seen(object, applied) {
        return GroupStage::Starting("starts".to_owned());
    }

    let is_released = phase.is_none_or(|phase| phase == RolloutPhase::Released);
    let sleep = Sleeping::of(&object.to_json()["status"]).map(|sleeping| sleeping.state);
    if is_released && sleep.is_some_and(|state| state.is_asleep() || state.is_stopping()) {
        return GroupStage::Done("sleeps");
    }

    if is_released && let Some(failure) = final_failure(pods) {
        return failure;
    }

    let mut conditions = fields::conditions(object).into_iter();
    let refusal = conditions.find(|condition| condition.r#type == "ReplicaFailure" && condition.status == "True");
    let progress = match (progress::of(object), refusal) {
        (UpdateProgress::InProgress(_), Some(refusal)) => {
            UpdateProgress::InProgress(format!("gets no pod: {}", refusal.message))
        }
        (progress, _) => progress,
    };

    match progress {
        UpdateProgress::Done if !pods.is_empty() && pods.iter().copied().all(has_completed) => GroupStage::Done(EXITED),
        UpdateProgress::Done if !applied.started.is_empty() => after_start(object, pods, waited),
        UpdateProgress::Done => GroupStage::Done("is ready"),
        UpdateProgress::Stuck(_) if phase == Some(RolloutPhase::GoingBack) => {
            GroupStage::Starting("has failed, and rolls back".to_owned())
        }
        UpdateProgress::Stuck(why) => GroupStage::Failed(why),
        UpdateProgress::InProgress(_) if can_skip_observation(object, pods) => GroupStage::Done("is ready"),
        UpdateProgress::InProgress(_)
            if status.updated_replicas == status.replicas && status.ready_replicas >= spec.replicas =>
        {
            GroupStage::Healthy
        }
        // No controller evaluates the pods after a rollout has completed.
        UpdateProgress::InProgress(state) if is_released => repeated_failure(pods).unwrap_or_else(|| {
            let stage = under_way(pods, state);
            let deadline_s = spec.progress_deadline_seconds.map_or(DEFAULT_PROGRESS_DEADLINE_S, i64::unsigned_abs);
            match waited.as_secs() < deadline_s {
                true => stage,
                false => GroupStage::Failed(format!("is not ready after {deadline_s} s: {}", stage.text())),
            }
        }),
        UpdateProgress::InProgress(state) => under_way(pods, state),
    }
}

/// No rollout observes containers that were started again, and the Deployment's status may still count their exits.
fn after_start(deployment: &Object, pods: &[&Pod], waited: Duration) -> GroupStage {
    let observation_s = GuardSettings::of(deployment.meta()).map_or(0, |settings| settings.watch_s);
    if !pods.iter().all(|pod| pod.condition_true("Ready") || has_completed(pod)) {
        under_way(pods, "starts".to_owned())
    } else if waited.as_secs() < observation_s.into() {
        GroupStage::Healthy
    } else {
        GroupStage::Done("is ready")
    }
}

pub fn may_roll_back(deployment: &Object) -> bool {
    claims_of(deployment).is_empty()
        || GuardSettings::of(deployment.meta()).is_some_and(|settings| settings.goes_back_with_claims)
}

/// The names of the Deployments whose latest rollout has not succeeded, and could not roll back because of its volumes.
pub fn workloads_with_unproven_data(stored: &[Object]) -> BTreeSet<String> {
    let mut names = BTreeSet::new();

    for deployment in stored.iter().filter(|object| object.kind_of() == Some(Kind::Deployment)) {
        let is_unproven = match GuardVerdict::of(deployment.meta()).map(|verdict| verdict.map(|own| own.phase)) {
            Ok(Some(RolloutPhase::Watching)) => !may_roll_back(deployment),
            Ok(Some(RolloutPhase::Held)) | Err(_) => true,
            Ok(_) => false,
        };
        if is_unproven {
            names.insert(deployment.meta().name.clone());
        }
    }

    names
}

/// Whether only an observation period remains that could not roll anything back, and all containers passed their probes
/// without a restart. An observation period that the file requests is never skipped.
fn can_skip_observation(deployment: &Object, pods: &[&Pod]) -> bool {
    let Ok(Some(verdict)) = GuardVerdict::of(deployment.meta()) else { return false };
    let Deployment { spec, status, .. } = Deployment::of(deployment);
    let has_passed = |pod: &&Pod| {
        let is_proof = |state: &ContainerStatus| {
            let has_probe = pod.spec().container(&state.name).is_some_and(|own| own.readiness_probe.is_some());
            let is_step = pod.spec().init_containers.iter().any(|own| own.name == state.name && !is_running(state));
            state.restart_count == 0 && (has_probe || is_step)
        };
        pod.condition_true("Ready") && statuses(pod).all(is_proof)
    };
    verdict.phase == RolloutPhase::Watching
        && (verdict.stable.is_empty() || !may_roll_back(deployment))
        && !deployment.meta().annotations.contains_key(WATCH)
        && [status.replicas, status.updated_replicas, status.ready_replicas] == [spec.replicas; 3]
        && !pods.is_empty()
        && pods.iter().all(has_passed)
}

fn under_way(pods: &[&Pod], state: String) -> GroupStage {
    let has_started = pods
        .iter()
        .flat_map(|pod| &pod.status().container_statuses)
        .any(|container| is_running(container) || terminated_state(container).is_some() || container.restart_count > 0);
    // The pod's own message would tell the user to run `up`, which is already running.
    let is_uploading = pods.iter().copied().any(awaits_upload);
    let state = if is_uploading { "waits for its directories".to_owned() } else { pod_problem(pods).unwrap_or(state) };
    if has_started { GroupStage::Started(state) } else { GroupStage::Starting(state) }
}

fn repeated_failure(pods: &[&Pod]) -> Option<GroupStage> {
    pods.iter().find_map(|pod| pod_problem::pod_line(pod, &failing_container(pod)?)).map(GroupStage::Failed)
}

/// The failure of a container that is not restarted.
fn final_failure(pods: &[&Pod]) -> Option<GroupStage> {
    pods.iter().find_map(|pod| {
        let diagnosis = Some(diagnose(pod, &Context::default())).filter(Diagnosis::stays_exited)?;
        pod_problem::pod_line(pod, &diagnosis).map(GroupStage::Failed)
    })
}

fn pod_problem(pods: &[&Pod]) -> Option<String> {
    pod_problem::first_problem(pods.iter().copied())
}

/// A container that keeps an unready pod failing. A controller acts on that only during a rollout.
fn failing_container(pod: &Pod) -> Option<Diagnosis> {
    Some(diagnose(pod, &Context::default())).filter(Diagnosis::keeps_failing)
}

fn awaits_upload(pod: &Pod) -> bool {
    let containers = diagnose_containers(pod, &Context::default());
    containers.iter().any(|container| matches!(container.cause, Cause::AwaitingUpload { .. }))
}
