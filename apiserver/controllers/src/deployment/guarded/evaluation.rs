//! Evaluates the pods of one ReplicaSet during a *guarded rollout*, which rolls back automatically unless each new pod
//! stays healthy for an observation period (`watch` in identifiers). A pod that has done so is *verified*. This file
//! turns pod statuses into evidence for the rollout evaluator in `minipod_decisions`, and tracks the observation period
//! in the rollout's stored state.

use minipod_proto::{
    Kind, Resource,
    guarded_rollouts::{FailedPod, FailureKind, RolloutWait},
    in_place,
    v1::Time,
};

use super::{
    super::StoredReplicaSet,
    acknowledgement::{self, ACKNOWLEDGEMENT_TIMEOUT_S, Acknowledgement},
    observe::{ObservedPod, PodStage},
    pull_targets::may_find_capacity,
    record::{RolloutProgress, timer_start},
    unhealthy::HealthLimits,
};
use crate::{
    ControllerPlan, PlanContext, SharedObject,
    owner::{count, created_ms, hash_for_name},
    rollout_analysis::{
        self, FailureCause, PodEvidence, PodFinding, PriorHealth, ProbeResults, RolloutRules, UpdatedPodState,
        seconds_to_fail,
    },
};

/// How long a pod may be blocked by a lack of capacity, by admission or by a missing ConfigMap. A rejected creation is
/// retried within 20 s.
pub(super) const BLOCKED_TIMEOUT_S: i64 = 30;
/// A cause may quote a webhook or a registry, and has to fit into an annotation.
const MAX_CAUSE_CHARS: usize = 1000;

/// The reason why the pods of a ReplicaSet fail.
pub(super) struct RolloutFailure {
    pub kind: FailureKind,
    pub cause: String,
    pub pod: Option<FailedPod>,
    /// See [`ObservedPod::has_run`].
    pub has_run: bool,
    /// The delay that a registry has asked for.
    pub retry_after_s: u32,
}

impl RolloutFailure {
    pub fn new(kind: FailureKind, cause: &str, culprit: Option<&ObservedPod>) -> RolloutFailure {
        let has_run = culprit.is_some_and(ObservedPod::has_run);
        let pod =
            culprit.map(|seen| FailedPod { name: seen.pod.name().to_owned(), container: seen.container.to_owned() });
        RolloutFailure { kind, cause: cause.chars().take(MAX_CAUSE_CHARS).collect(), pod, has_run, retry_after_s: 0 }
    }
}

/// The result of evaluating the pods.
pub(super) enum EvaluationResult {
    Failed(RolloutFailure),
    /// An observation period or deadline is running.
    Open(Option<RolloutWait>),
    /// All pods that can run have passed their observation period. There may be none.
    Passed,
}

/// The fully decoded pods of a ReplicaSet, except those that terminated in an earlier attempt.
pub(super) fn pods_since(set: Option<&StoredReplicaSet>, since_ms: i64, context: &PlanContext) -> Vec<SharedObject> {
    let owned = set.map(|set| set.children(context.view, Kind::Pod)).unwrap_or_default();
    // Creation timestamps have a resolution of one second.
    let counts = |pod: &&SharedObject| {
        pod.as_pod().is_some_and(|pod| !pod.is_terminal()) || created_ms(pod) / 1000 >= since_ms / 1000
    };
    owned.iter().filter(counts).filter_map(|pod| context.view.get(Kind::Pod, &pod.key())).collect()
}

/// The pods of one ReplicaSet, and the context needed to evaluate them.
pub(super) struct ReplicaSetEvaluation<'a> {
    pub pods: Vec<ObservedPod<'a>>,
    /// Why admission rejects additional pods.
    pub refusal: Option<&'a str>,
    /// Whether the ReplicaSet is missing, or has not created all its pods.
    pub lacks_pods: bool,
    /// Whether admission rejected the rollout's snapshot copy of a ConfigMap or Secret.
    pub lacks_copy: bool,
    /// Whether all images are pinned, which shows that they exist.
    pub is_pinned: bool,
    pub rules: RolloutRules,
    pub health_limits: HealthLimits,
    /// Whether the old pods are running but none is ready. If new pods then become unready, the cause is common to
    /// both.
    pub is_stable_down: bool,
    /// Whether pods are terminating, which frees capacity and quota.
    pub frees_capacity: bool,
    pub context: &'a PlanContext<'a>,
}

impl ReplicaSetEvaluation<'_> {
    /// The pods that serve, or have completed.
    pub fn ready(&self) -> impl Iterator<Item = &ObservedPod<'_>> {
        self.pods.iter().filter(|seen| seen.is_good())
    }

    /// The pods that need an observation period.
    fn serving(&self) -> impl Iterator<Item = &ObservedPod<'_>> {
        self.pods.iter().filter(|seen| seen.stage == PodStage::Ready)
    }

    /// Evaluates the pods, and updates the times in `progress`.
    pub fn run(&self, progress: &mut RolloutProgress, plan: &mut ControllerPlan) -> EvaluationResult {
        let rules = &self.rules;
        let now = self.context.now;
        self.note_changes(progress);

        // An unschedulable pod does not block the step, because finishing the step frees capacity.
        let placed = self.pods.iter().filter(|seen| seen.stage != PodStage::Unschedulable);
        let evidence: Vec<PodEvidence> = placed.map(|seen| self.evidence(seen, progress, plan)).collect();
        let evidence: Vec<&PodEvidence> = evidence.iter().collect();
        if let Some((pod, cause)) = rollout_analysis::blame(&evidence, false, rules, now) {
            let culprit = self.pods.iter().find(|seen| seen.pod.uid() == pod.uid());
            let detail = culprit.filter(|seen| seen.stage == PodStage::Ended).map(|seen| format!(": {}", seen.why));
            let kind = culprit.map_or(FailureKind::NotReady, |seen| self.failure_kind(seen));
            return EvaluationResult::Failed(RolloutFailure::new(
                kind,
                &(cause + &detail.unwrap_or_default()),
                culprit,
            ));
        }

        let wait = rollout_analysis::wait(&evidence, rules, now);
        wait.and_then(|wait| wait.until).into_iter().for_each(|until| plan.wake_at(until));

        // The evaluator does not time long observation periods; its caller must.
        let end = self.observation_end(progress);
        // Observing verified pods again after an API server restart is not progress.
        let has_unverified_pod = count(self.ready()) > progress.proved;
        if wait.is_some() || end.is_some_and(|end| !self.context.is_due_or_requeue(end, plan)) {
            let is_changing = wait.is_some_and(|wait| wait.is_changing);
            if is_changing || has_unverified_pod {
                progress.blocked_since_ms = None;
            }

            let observation = end.map(|end| RolloutWait::Observation { until_ms: end.unix_ms() });
            return EvaluationResult::Open(if has_unverified_pod && !is_changing { observation } else { None });
        }

        match (self.blocked_failure(progress, plan), end) {
            (Some(failure), _) => EvaluationResult::Failed(failure),
            (None, Some(end)) if has_unverified_pod => self.finish_observation(end, plan),
            (None, _) => EvaluationResult::Passed,
        }
    }

    /// When the observation period of the ready pods ends. `None` if no pod is ready.
    fn observation_end(&self, progress: &RolloutProgress) -> Option<Time> {
        let mut seconds = self.serving().map(ObservedPod::seconds_to_be_killed).max()?.max(self.rules.observation_s());
        if self.rules.has_predecessor {
            seconds = seconds.max(seconds_to_fail(self.serving().flat_map(|seen| seen.pod.spec().all_containers())));
        }

        Some(timer_start(progress.ready_since_ms, self.context).plus_seconds(seconds))
    }

    /// Lets the ready pods pass once their nodes have acknowledged that nothing is unreported.
    fn finish_observation(&self, end: Time, plan: &mut ControllerPlan) -> EvaluationResult {
        match acknowledgement::request(self.serving().map(|seen| seen.pod), end, self.context, plan) {
            Acknowledgement::Complete => EvaluationResult::Passed,
            Acknowledgement::Pending => {
                EvaluationResult::Open(Some(RolloutWait::Observation { until_ms: end.unix_ms() }))
            }
            Acknowledgement::Late(node) => EvaluationResult::Open(Some(RolloutWait::Acknowledgement { node })),
            Acknowledgement::TimedOut(node) => {
                let cause =
                    format!("node {node} has not confirmed the state of its pods within {ACKNOWLEDGEMENT_TIMEOUT_S} s");
                EvaluationResult::Failed(RolloutFailure::new(FailureKind::NodeUnreachable, &cause, None))
            }
        }
    }

    fn failure_kind(&self, culprit: &ObservedPod) -> FailureKind {
        match culprit.stage {
            PodStage::Crashed | PodStage::Ended => FailureKind::Crashed,
            PodStage::LacksImage if self.is_pinned => FailureKind::ImageUnavailable,
            PodStage::LacksImage => FailureKind::ImageRejected,
            PodStage::Misconfigured => FailureKind::Misconfigured,
            PodStage::Unschedulable => FailureKind::Unschedulable,
            PodStage::Starting
            | PodStage::AwaitsUpload
            | PodStage::Ready
            | PodStage::Completed
            | PodStage::NoLongerReady => FailureKind::NotReady,
        }
    }

    fn note_changes(&self, progress: &mut RolloutProgress) {
        let now_ms = self.context.now.unix_ms();
        let mut prints: Vec<String> = self.ready().map(ObservedPod::fingerprint).collect();
        prints.sort_unstable();
        let ready_pods = if prints.is_empty() { String::new() } else { hash_for_name(&prints.concat(), 13) };
        if ready_pods != progress.ready_pods {
            (progress.ready_pods, progress.ready_since_ms) = (ready_pods, now_ms);
        }

        let awaits_upload = self.pods.iter().any(|seen| seen.stage == PodStage::AwaitsUpload);
        if std::mem::replace(&mut progress.awaits_upload, awaits_upload) && !awaits_upload {
            progress.since_ms = now_ms;
        }
    }

    fn evidence<'p>(
        &self,
        seen: &ObservedPod<'p>,
        progress: &RolloutProgress,
        plan: &mut ControllerPlan,
    ) -> PodEvidence<'p> {
        let context = self.context;
        let why = seen.why.clone();
        let since = timer_start(seen.since_ms.max(progress.since_ms), context);
        let is_unhealthy = seen.stage == PodStage::Starting
            && !in_place::is_pending(seen.pod)
            && self.health_limits.unhealthy_at(seen.pod, since).is_some_and(|end| context.is_due_or_requeue(end, plan));
        let mut has_lasted = |seconds: i64| context.is_due_or_requeue(since.plus_seconds(seconds), plan);

        // The first rollout has no pods to protect, so it does not wait for a readiness probe that has just passed.
        let (before, probes) = if self.rules.has_predecessor {
            (PriorHealth::Healthy, ProbeResults::Unreported)
        } else {
            (PriorHealth::New, ProbeResults::Passed)
        };
        // A Deployment's verdict stores no summary.
        let cause = |message| FailureCause { message, ..FailureCause::default() };
        let state = match seen.stage {
            PodStage::Ready => UpdatedPodState::Up { since: timer_start(progress.ready_since_ms, context), probes },
            PodStage::Crashed | PodStage::LacksImage => UpdatedPodState::Settled(PodFinding::Broken(cause(why))),
            PodStage::Starting if is_unhealthy => {
                UpdatedPodState::Settled(PodFinding::Broken(cause(why + &self.health_limits.remedy())))
            }
            PodStage::Misconfigured if has_lasted(BLOCKED_TIMEOUT_S) => {
                UpdatedPodState::Settled(PodFinding::Broken(cause(why)))
            }
            PodStage::NoLongerReady if !self.is_stable_down && !has_lasted(self.rules.deadline_s) => {
                UpdatedPodState::Settled(PodFinding::AppFailed(cause(why)))
            }
            PodStage::Completed => UpdatedPodState::Settled(PodFinding::Verified),
            PodStage::Ended => UpdatedPodState::Settled(PodFinding::PodFailed),
            PodStage::AwaitsUpload => UpdatedPodState::Changing { since: context.now },
            PodStage::Unschedulable | PodStage::Starting | PodStage::Misconfigured | PodStage::NoLongerReady => {
                UpdatedPodState::Unready { since, why }
            }
        };
        PodEvidence { pod: seen.pod, workload: String::new(), before, state }
    }

    /// The failure, if a lack of capacity or an admission rejection has blocked all progress for too long.
    fn blocked_failure(&self, progress: &mut RolloutProgress, plan: &mut ControllerPlan) -> Option<RolloutFailure> {
        let homeless = self.pods.iter().find(|seen| seen.stage == PodStage::Unschedulable);
        let (cause, is_final) = match (self.refusal, homeless) {
            (Some(refusal), _) if self.lacks_copy => {
                let need =
                    "each revision needs copies of its ConfigMaps and Secrets, so quotas and policies must allow them";
                (format!("{need}, but the API server refuses one: {refusal}"), true)
            }
            (Some(refusal), _) => (format!("the API server refuses its pods: {refusal}"), true),
            (None, Some(seen)) => (
                format!("pod {} fits no node: {}", seen.pod.key(), seen.why),
                !may_find_capacity(seen.pod, self.context.view),
            ),
            (None, None) => {
                // An admission rejection is unknown until the next attempt, for example after another API server takes
                // over.
                progress.blocked_since_ms = progress.blocked_since_ms.filter(|_| self.lacks_pods);
                return None;
            }
        };

        // Each verified step lets old pods terminate.
        if self.frees_capacity || count(self.ready()) > progress.proved {
            progress.blocked_since_ms = None;
            return None;
        }

        let since_ms = *progress.blocked_since_ms.get_or_insert(self.context.now.unix_ms());
        let limit_s = if is_final { BLOCKED_TIMEOUT_S.min(self.rules.deadline_s) } else { self.rules.deadline_s };
        let is_over = self.context.is_due_or_requeue(timer_start(since_ms, self.context).plus_seconds(limit_s), plan);
        let kind = if self.refusal.is_some() { FailureKind::AdmissionRejected } else { FailureKind::Unschedulable };
        is_over.then(|| RolloutFailure::new(kind, &cause, None))
    }
}
