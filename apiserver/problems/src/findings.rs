//! Extracts *findings*, bad states that become problems if they last, from the status of a single object. These rules
//! read no other object and no clock, so the tracker caches their results until the object changes.

use minipod_api_types::{
    CronJob, DaemonSet, Deployment, Job, ReplicaSet, ReplicationController, SharedObject, StatefulSet,
};
use minipod_decisions::{
    Conditions, jobs,
    owner::{StoredDocument, time},
    sidecar::{history, versions::BlockerReason},
    sleep,
    timetable::FORMER_TIME,
};
use minipod_proto::{
    Kind,
    alarms::AlarmTarget,
    releases::{self, ReleasePhase, ReleaseVerdict},
    sidecars::{Phase, Sidecar},
    sleep::CannotWake,
    v1::{Namespace, Object, Time, object},
};

use crate::{
    Problem, ProblemKind, ProblemObject,
    problem::{counted, minictl},
};

/// The kinds that these rules read.
pub(crate) const KINDS: [Kind; 12] = [
    Kind::Deployment,
    Kind::StatefulSet,
    Kind::DaemonSet,
    Kind::ReplicaSet,
    Kind::ReplicationController,
    Kind::Job,
    Kind::CronJob,
    Kind::Sidecar,
    Kind::ClusterSidecar,
    Kind::APIService,
    Kind::Namespace,
    Kind::AlarmTarget,
];

/// The relation of a finding to the symptoms of the object's pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Relation {
    /// The finding explains them.
    Cause,
    /// The finding explains why pods are missing, but not the state of the others.
    Refusal,
    /// The symptoms explain the finding, and so does a lost node.
    Effect,
    /// The finding is a separate problem.
    Independent,
    /// The finding never becomes a problem, because a node has that problem. It is shown only as an early report, in
    /// `minictl check`.
    OfNode,
}

/// A bad state of an object.
#[derive(Clone)]
pub(crate) struct Finding {
    pub problem: Problem,
    pub since: Option<Time>,
    /// The start of a broader state, used in place of a missing `since` in a tracker's first evaluation.
    pub likely_since: Option<Time>,
    /// The start of an earlier state that belongs to the same problem, such as the first failed run of a CronJob.
    pub first_since: Option<Time>,
    pub relation: Relation,
}

impl Finding {
    pub fn new(kind: ProblemKind, object: ProblemObject, cause: &str, since: Option<Time>) -> Finding {
        let relation = match kind {
            ProblemKind::ReleaseFailed | ProblemKind::JobFailed => Relation::Cause,
            ProblemKind::CannotCreatePods => Relation::Refusal,
            ProblemKind::NoReadyPod | ProblemKind::CannotWake => Relation::Effect,
            _ => Relation::Independent,
        };

        let command = object.command("why");
        Finding {
            problem: Problem::new(kind, object, cause, command),
            since,
            likely_since: None,
            first_since: None,
            relation,
        }
    }

    pub fn of_refusal(workload: ProblemObject, why: &str, since: Option<Time>) -> Finding {
        Finding::new(ProblemKind::CannotCreatePods, workload, &format!("the API server refuses its pods: {why}"), since)
    }
}

/// The pod counts of a long-running workload, according to its status.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PodCounts {
    pub wanted: i64,
    pub present: i64,
    pub ready: i64,
}

impl PodCounts {
    /// `None` for a Job, a CronJob, and an object that is not a workload.
    pub fn of(workload: &SharedObject) -> Option<PodCounts> {
        let ready = match workload.kind_of()? {
            Kind::Deployment => workload.content::<Deployment>()?.status.ready_replicas,
            Kind::StatefulSet => workload.content::<StatefulSet>()?.status.ready_replicas,
            Kind::ReplicaSet => workload.content::<ReplicaSet>()?.status.ready_replicas,
            Kind::ReplicationController => workload.content::<ReplicationController>()?.status.ready_replicas,
            Kind::DaemonSet => {
                let status = &workload.content::<DaemonSet>()?.status;
                let wanted = status.desired_number_scheduled;
                let present = status.current_number_scheduled;
                return Some(PodCounts { wanted, present, ready: status.number_ready });
            }
            _ => return None,
        };
        let fields = workload.decoded().workload()?;
        Some(PodCounts { wanted: fields.replicas, present: fields.status_replicas, ready })
    }

    pub fn is_down(self) -> bool {
        self.wanted > 0 && self.ready == 0
    }
}

/// The findings of one object.
pub(crate) fn of(kind: Kind, object: &Object) -> Vec<Finding> {
    let subject = ProblemObject::of(kind, object.meta());
    if let Some(object::Kind::Namespace(namespace)) = &object.kind {
        return of_namespace(namespace, subject).into_iter().collect();
    }

    let parent = subject.parent(object.meta());
    // A Deployment repeats the state of its ReplicaSets.
    if object.meta().deletion_timestamp.is_some() || (kind == Kind::ReplicaSet && parent.is_some()) {
        return Vec::new();
    }

    let Some(stored) = StoredDocument::of(object.clone().into()) else { return Vec::new() };
    let finding = match kind {
        Kind::Job => of_job(&stored, parent.unwrap_or(subject)),
        Kind::CronJob => of_cron_job(&stored, subject),
        Kind::Sidecar | Kind::ClusterSidecar => of_sidecar(object, subject),
        Kind::APIService => of_api_service(&stored, subject),
        Kind::AlarmTarget => of_alarm_target(object, subject),
        _ => {
            let all = [of_rollout(&stored, &subject), of_creations(&stored, &subject), of_service(&stored, &subject)];
            return all.into_iter().flatten().collect();
        }
    };
    finding.into_iter().collect()
}

fn of_rollout(stored: &StoredDocument, subject: &ProblemObject) -> Option<Finding> {
    let deployment = stored.object.content::<Deployment>()?;
    if deployment.status.observed_generation < stored.meta().generation {
        return None;
    }

    let condition = |name: &str| deployment.status.conditions.iter().find(|condition| condition.r#type == name);
    let Some(verdict) = ReleaseVerdict::of(stored.meta()).filter(|verdict| verdict.phase.has_failed()) else {
        let late = condition("Progressing").filter(|progress| progress.reason == "ProgressDeadlineExceeded")?;
        let finding =
            Finding::new(ProblemKind::ReleaseFailed, subject.clone(), &late.message, late.last_transition_time);
        return (!deployment.spec.paused).then_some(Finding { relation: Relation::Effect, ..finding });
    };

    let consequence = match verdict.phase {
        ReleasePhase::GoingBack | ReleasePhase::RolledBack => "has gone back to the last good revision",
        ReleasePhase::Held => "stays because its pods have claims",
        ReleasePhase::Waiting => "the last good revision does not start either",
        _ => "has no good revision to go back to",
    };
    let cause = format!("the release has failed, and {consequence}: {}", verdict.cause);
    let since = condition(releases::CONDITION).and_then(|released| released.last_transition_time);
    let mut finding = Finding::new(ProblemKind::ReleaseFailed, subject.clone(), &cause, since);
    if let Some(pod) = verdict.failed_pod {
        (finding.problem.pod, finding.problem.container) = (pod.name, pod.container);
    }

    // This phase of a rollout (`release` in the API) can last for weeks, and the running pods are not those that
    // failed.
    if verdict.phase == ReleasePhase::RolledBack {
        finding.relation = Relation::Independent;
    }
    Some(finding)
}

/// The message and the start of a condition with this status.
fn condition(stored: &StoredDocument, name: &str, status: &str) -> Option<(String, Option<Time>)> {
    let conditions = Conditions::of(stored.status_json(), Time::default(), None);
    let found = conditions.get(name);
    (found["status"] == status).then(|| (conditions.message(name).to_owned(), time(&found["lastTransitionTime"])))
}

/// Only ReplicaSets and related kinds have this condition. The other workloads have only events.
fn of_creations(stored: &StoredDocument, subject: &ProblemObject) -> Option<Finding> {
    PodCounts::of(&stored.object).filter(|counts| counts.ready < counts.wanted)?;
    let (why, since) = condition(stored, "ReplicaFailure", "True")?;
    Some(Finding::of_refusal(subject.clone(), &why, since))
}

fn of_service(stored: &StoredDocument, subject: &ProblemObject) -> Option<Finding> {
    let counts = PodCounts::of(&stored.object).filter(|counts| counts.wanted > 0)?;
    if let Some(found) = sleep::settings_of(stored.meta()).and_then(|_| CannotWake::while_down(stored.status_json())) {
        let cause = format!("it cannot wake: {}", found.message);
        return Some(Finding::new(ProblemKind::CannotWake, subject.clone(), &cause, Some(found.since)));
    }

    let is_paused = stored.object.content::<Deployment>().is_some_and(|deployment| deployment.spec.paused);
    let cause = format!("it wants {}, and none is ready", counted(usize::try_from(counts.wanted).unwrap_or(0), "pod"));
    (counts.is_down() && !sleep::is_down_for_sleep(stored) && !is_paused).then(|| Finding {
        likely_since: condition(stored, "Available", "False").and_then(|(_, since)| since),
        ..Finding::new(ProblemKind::NoReadyPod, subject.clone(), &cause, None)
    })
}

fn of_job(stored: &StoredDocument, subject: ProblemObject) -> Option<Finding> {
    let (_, ended) =
        jobs::outcome(&stored.object.content::<Job>()?.status).filter(|(has_succeeded, _)| !has_succeeded)?;
    let (why, _) = condition(stored, jobs::FAILURE.terminal, "True")?;
    let cause = format!("the job {} has failed: {why}", stored.name());
    let mut finding = Finding::new(ProblemKind::JobFailed, subject, &cause, Some(ended));
    let conditions = Conditions::of(stored.status_json(), Time::default(), None);

    // While a failed pod exists, its own log replaces this command.
    finding.problem.command = match conditions.get(jobs::FAILURE.terminal)["reason"] == "BackoffLimitExceeded" {
        true => minictl(&["logs", &format!("job/{}", stored.name()), "--gone"], &stored.meta().namespace),
        false => ProblemObject::of(Kind::Job, stored.meta()).command("why"),
    };
    Some(finding)
}

/// Finds a failed run whose Job is gone, for example because `failedJobsHistoryLimit` is 0.
fn of_cron_job(stored: &StoredDocument, subject: ProblemObject) -> Option<Finding> {
    /// A Job with a shorter `ttlSecondsAfterFinished` may be gone before its CronJob has seen its success.
    const SAFE_TTL_S: i64 = 60;
    let CronJob { spec, status, .. } = stored.object.content()?;
    let started = status.last_schedule_time.filter(|_| status.active.is_empty())?;
    let has_succeeded = status.last_successful_time.is_some_and(|time| time.unix_ms() >= started.unix_ms());
    let has_short_ttl =
        spec.job_template["spec"]["ttlSecondsAfterFinished"].as_i64().is_some_and(|ttl| ttl < SAFE_TTL_S);

    // After a clock correction, `lastScheduleTime` is not the time of a run.
    let is_sure = !has_short_ttl && !stored.meta().annotations.contains_key(FORMER_TIME);
    let cause = format!("the run of {started} has not succeeded, and its job is gone");
    (is_sure && !has_succeeded).then(|| Finding::new(ProblemKind::JobFailed, subject, &cause, Some(started)))
}

fn of_sidecar(object: &Object, subject: ProblemObject) -> Option<Finding> {
    let Sidecar { metadata, status, .. } = Sidecar::read(object.as_document()?)?;
    if status.observed_generation < metadata.generation {
        return None;
    }

    let changed = |name: &str| status.conditions.iter().find(|found| found.r#type == name)?.last_transition_time;
    if let Some(failure) = history::failure(&status) {
        let cause = format!("revision {} has failed: {}", status.revision, without_output(failure));
        let finding = Finding::new(ProblemKind::ReleaseFailed, subject, &cause, changed("Stalled"));
        let relation = if status.phase == Phase::RolledBack { Relation::Independent } else { Relation::Cause };
        return Some(Finding { relation, ..finding });
    }

    let obstacles =
        [BlockerReason::NoRoom, BlockerReason::Delayed, BlockerReason::DisruptionBudget, BlockerReason::NodeTooOld];
    let obstacles = obstacles.map(|reason| format!("{reason:?}"));
    let own = status.problems.iter().find(|problem| obstacles.contains(&problem.reason));
    let of_node = format!("{:?}", BlockerReason::NodeNotReady);
    let waiting = own.or_else(|| status.problems.iter().find(|problem| problem.reason == of_node))?;
    let relation = if own.is_some() { Relation::Independent } else { Relation::OfNode };
    let cause = format!("pod {} does not get revision {}: {}", waiting.pod, status.revision, waiting.message);
    let step_began = status.step_started_at.map(|time| Time::from_unix(time.seconds, 0));
    let times = [status.find(status.revision).and_then(|revision| revision.created_at), changed("Ready"), step_began];
    let likely_since = times.into_iter().flatten().max_by_key(Time::unix_ms);
    let finding = Finding { likely_since, relation, ..Finding::new(ProblemKind::ReleaseStuck, subject, &cause, None) };
    (status.phase == Phase::Progressing).then_some(finding)
}

/// After its first colon, a Sidecar's failure message may quote a termination message or probe output. Only an exit
/// code is kept from that part.
fn without_output(failure: &str) -> String {
    let (event, details) = failure.split_once(": ").unwrap_or((failure, ""));
    let code = details.strip_prefix("exit code ").and_then(|rest| rest.split(' ').next()?.parse::<i32>().ok());
    code.map_or_else(|| event.to_owned(), |code| format!("{event} with exit code {code}"))
}

fn of_api_service(stored: &StoredDocument, subject: ProblemObject) -> Option<Finding> {
    let (why, since) = condition(stored, "Available", "False")?;
    Some(Finding::new(ProblemKind::APIServiceDown, subject, &format!("its server does not answer: {why}"), since))
}

fn of_alarm_target(object: &Object, subject: ProblemObject) -> Option<Finding> {
    let status = AlarmTarget::read(object)?.status;
    let cause = format!("it takes no messages: {}", status.failure);
    let since = status.failing_since?;
    let mut finding = Finding::new(ProblemKind::AlarmTargetFailing, subject, &cause, Some(since));
    finding.problem.command = minictl(&["alarms", "test", &object.meta().name], "");
    Some(finding)
}

fn of_namespace(namespace: &Namespace, subject: ProblemObject) -> Option<Finding> {
    let deleted = namespace.metadata.as_ref()?.deletion_timestamp?;
    let conditions = namespace.status.iter().flat_map(|status| &status.conditions);
    let remaining: Vec<&str> =
        conditions.filter(|left| left.status == "True").map(|left| left.message.as_str()).collect();
    let cause = format!("its deletion does not end: {}", remaining.join("; "));
    Some(Finding::new(ProblemKind::NamespaceStuck, subject, &cause, Some(deleted)))
}
