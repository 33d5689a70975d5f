//! The state machine of a guarded rollout (`release` in the API), which rolls back automatically unless each new pod is
//! *verified* by staying healthy for an observation period. In `Watching`, new pods are in their observation period;
//! `GoingBack` is the rollback to the *stable* (last verified) ReplicaSet; `Held` waits for permission to roll back.
//!
//! ```text
//!             ┌─▶ Released
//!  Watching ──┼─▶ GoingBack ──┬─▶ RolledBack ──▶ Watching, for a retry
//!   ▲  ▲      │     ▲ ▼       └─▶ Waiting ─────▶ RolledBack, or Watching for a retry
//!   │  └──────┼─▶ Held
//!   └─────────┴─▶ Failed
//! ```

use minipod_api_types::{image_pins::ImagePins, revision_record::RevisionRequest};
use minipod_proto::{
    Kind, Resource, claims, container_exits,
    guarded_rollouts::{FailureKind, GuardSettings, MAX_RETRIES, RolloutPhase, RolloutWait},
    templates,
};

use super::{
    super::{REVISION, StoredDeployment, StoredReplicaSet, in_place::UpdateMethod, number, scaling::PodCounts},
    evaluation::{EvaluationResult, ReplicaSetEvaluation, RolloutFailure, pods_since},
    observe::ObservedPod,
    pull_first::{self, PullState},
    record::{RolloutProgress, RolloutRecord, timer_start},
    unhealthy::HealthLimits,
    unstarted::{self, FinalStatuses, UnstartedPods},
};
use crate::{
    ControllerPlan, PlanContext, SharedObject,
    image_updates::TrialEffect,
    owner::count,
    pods,
    rollout_analysis::{ALLOWED_STARTUP_EXITS, RolloutRules},
    sources::{CopiesOfSet, lost_content},
};

/// The observation period for pods that have run and failed before. It is longer than the first crash back-offs.
const RECOVERY_S: i64 = 60;
/// How long a trial's new version may exit as often as with Docker's restart policies.
const QUICK_EXITS_S: i64 = 30;

/// What a reconcile pass finds besides the next record.
#[derive(Default)]
pub(super) struct PassFindings {
    /// Whether an observation period or deadline is running.
    pub is_evaluating: bool,
    /// The pins that nodes have resolved, and that the new ReplicaSet lacks.
    pub resolved_pins: ImagePins,
    /// Whether a pod whose final status matters could still vanish without one.
    pub lacks_finalizers: bool,
}

/// The inputs of the decision.
pub(super) struct PhaseInputs<'a> {
    pub deployment: &'a StoredDeployment,
    pub settings: GuardSettings,
    pub sets: &'a [StoredReplicaSet],
    /// The pod counts, in the order of `sets`.
    pub counts: &'a [PodCounts],
    /// What a user has just asked for.
    pub request: Option<&'a RevisionRequest>,
    /// What the trial of an automatic update says about the data.
    pub trial: Option<TrialEffect>,
    pub context: &'a PlanContext<'a>,
}

impl<'a> PhaseInputs<'a> {
    /// Computes the next record. `wanted` is the name of the new ReplicaSet.
    pub fn next(
        &self,
        stored: Option<RolloutRecord>,
        wanted: String,
        plan: &mut ControllerPlan,
    ) -> (RolloutRecord, PassFindings) {
        let mut record = stored.unwrap_or_else(|| self.adopt());
        if self.find(&record.verdict.stable).is_none() {
            record.verdict.stable.clear();
        }

        // A Deployment without replicas has verified nothing, so its next pods are observed.
        let lacks_verification =
            record.verdict.phase == RolloutPhase::Released && record.is_unverified(&wanted) && self.replicas() > 0;
        if record.verdict.set != wanted || lacks_verification {
            if record.is_settled() && self.needs_permission(&record) {
                record.unstarted = Some(UnstartedPods::none_since(self.context.now));
            }
            record.replaces_running |= self.may_stay_exited() && self.is_stable_running(&record);
            record.switch_to(wanted, self.context.now);
        }

        record.skips_observation |= self.is_undo_to_good_revision(&record);
        record.progress.correct_times(self.context);
        record.verdict.waits_for = None;
        let unstarted_pods = unstarted::track(self, &mut record);
        let lacks_finalizers = unstarted_pods.iter().any(|pod| unstarted::lacks_finalizer(pod));
        let mut findings = PassFindings { lacks_finalizers, ..PassFindings::default() };

        match record.verdict.phase {
            RolloutPhase::Released => {}
            RolloutPhase::Watching => {
                if self.pull(&mut record, &mut findings, plan) {
                    findings.is_evaluating = self.watch(&mut record, plan);
                }
            }
            RolloutPhase::Held | RolloutPhase::Failed => self.hold(&mut record, plan),
            _ if record.verdict.stable.is_empty() => self.enter(RolloutPhase::Failed, &mut record),
            _ if record.progress.awaits_final_statuses => self.stop_unstarted(&mut record, &unstarted_pods, plan),
            RolloutPhase::GoingBack | RolloutPhase::Waiting => self.roll_back(&mut record, plan),
            RolloutPhase::RolledBack => {}
        }

        record.skips_observation &= record.verdict.phase == RolloutPhase::Watching;
        self.plan_retry(&mut record, plan);
        record.verdict.no_way_back = self.why_no_way_back(&record).unwrap_or_default();
        if record.is_settled() {
            record.unstarted = None;
        }
        if record.is_settled() || self.replicas() == 0 {
            record.replaces_running = false;
        }

        (record, findings)
    }

    pub fn replicas(&self) -> i64 {
        self.deployment.spec().replicas
    }

    pub fn find(&self, name: &str) -> Option<(&'a StoredReplicaSet, PodCounts)> {
        let mut all = self.sets.iter().zip(self.counts.iter().copied());
        all.find(|(set, _)| set.name() == name && !set.is_terminating())
    }

    /// Whether the new pods have Docker's restart policies.
    fn may_stay_exited(&self) -> bool {
        let pod = templates::pod_of(&self.deployment.object);
        pod.is_some_and(|pod| pod.meta().annotations.contains_key(container_exits::ANNOTATION))
    }

    fn is_stable_running(&self, record: &RolloutRecord) -> bool {
        let Some((stable, _)) = self.find(&record.verdict.stable) else { return false };
        let owned = stable.children(self.context.view, Kind::Pod);
        pods::pods(&owned).any(|(_, pod)| pods::is_active(pod) && pods::is_ready(pod))
    }

    /// Whether no other ReplicaSet has pods.
    fn is_alone(&self, name: &str) -> bool {
        self.sets.iter().all(|set| set.name() == name || (set.spec().replicas == 0 && set.status().replicas == 0))
    }

    /// Whether the rollout replaces pods that serve, or that belong to the stable revision.
    pub fn has_pods_to_protect(&self, record: &RolloutRecord) -> bool {
        self.sets
            .iter()
            .zip(self.counts)
            .filter(|(set, _)| set.name() != record.verdict.set && set.spec().replicas > 0)
            .any(|(set, counts)| counts.ready > 0 || set.name() == record.verdict.stable)
    }

    /// The record of a Deployment that has not been guarded so far. The running revision counts as verified.
    fn adopt(&self) -> RolloutRecord {
        let is_finished =
            self.deployment.status().conditions.iter().any(|condition| condition.reason == "NewReplicaSetAvailable");
        let revision = self.deployment.meta().annotations.get(REVISION);
        let finished = self.sets.iter().find(|set| is_finished && set.meta().annotations.get(REVISION) == revision);
        let serving = self.sets.iter().zip(self.counts).filter(|(_, counts)| counts.available > 0).map(|(set, _)| set);
        let stable = finished.or(serving.min_by_key(|set| number(set, REVISION))).map_or("", |set| set.name());
        let mut record = RolloutRecord::begin(stable.to_owned(), stable.to_owned(), self.context.now);
        if finished.is_some() {
            self.enter(RolloutPhase::Released, &mut record);
        }

        record
    }

    /// Enters a phase, and resets the previous phase's timers.
    fn enter(&self, phase: RolloutPhase, record: &mut RolloutRecord) {
        let RolloutProgress { proved, could_not_start, needs_pull, is_transient, retry_after_s, .. } = record.progress;
        let for_retry = RolloutProgress { is_transient, retry_after_s, ..RolloutProgress::default() };
        let since_ms = self.context.now.unix_ms();

        if matches!(phase, RolloutPhase::Released | RolloutPhase::RolledBack) {
            record.unproved_periods.end(since_ms);
        }

        record.verdict.phase = phase;
        record.progress = match phase {
            RolloutPhase::Released => RolloutProgress::default(),
            RolloutPhase::RolledBack => for_retry,
            _ => RolloutProgress { since_ms, proved, could_not_start, needs_pull, ..for_retry },
        };
    }

    /// Whether volumes forbid a rollback once a container of another revision may have started.
    fn needs_permission(&self, record: &RolloutRecord) -> bool {
        if let Some(trial) = self.trial {
            return trial == TrialEffect::ForbidsRollback;
        }

        // An intermediate revision may have changed data in PVCs that only the stable revision still references.
        let stable = self.find(&record.verdict.stable);
        !self.settings.goes_back_with_claims
            && (has_claims(&self.deployment.object) || stable.is_some_and(|(set, _)| has_claims(&set.object)))
    }

    /// Like [`PhaseInputs::needs_permission`], but a rollback in place is free if it replaces no container with data.
    fn rollback_needs_permission(&self, record: &RolloutRecord) -> bool {
        self.needs_permission(record) && (self.trial.is_some() || !self.rollback_keeps_writers(record))
    }

    fn rollback_keeps_writers(&self, record: &RolloutRecord) -> bool {
        let Some((stable, _)) = self.find(&record.verdict.stable) else { return false };
        let Some(pod) = templates::pod_of(&stable.object) else { return false };
        let UpdateMethod::InPlace(changes) =
            UpdateMethod::of(self.deployment, self.sets, Some(stable), self.context.view)
        else {
            return false;
        };

        !changes.touches_data(pod.spec())
    }

    /// Why a rollback could not restore what the stable revision has served.
    fn why_no_way_back(&self, record: &RolloutRecord) -> Option<String> {
        if record.verdict.phase == RolloutPhase::Released || record.verdict.set == record.verdict.stable {
            return None;
        }

        let (stable, _) = self.find(&record.verdict.stable)?;
        lost_content(stable, &stable.pins, self.context.view)
    }

    /// Whether the rollout has neither created nor stopped a pod, so that a rollback changes nothing.
    fn is_untouched(&self, record: &RolloutRecord) -> bool {
        record.progress.needs_pull && self.is_alone(&record.verdict.stable) && self.has_pods_to_protect(record)
    }

    /// The phase that follows a failure.
    fn after_failure(&self, record: &RolloutRecord) -> RolloutPhase {
        let Some((stable, _)) = self.find(&record.verdict.stable) else { return RolloutPhase::Failed };
        if self.is_untouched(record) {
            RolloutPhase::GoingBack
        } else if stable.spec().replicas < self.replicas().max(1) && self.why_no_way_back(record).is_some() {
            RolloutPhase::Failed
        } else if record.unstarted.is_none() && self.rollback_needs_permission(record) {
            RolloutPhase::Held
        } else {
            RolloutPhase::GoingBack
        }
    }

    fn enter_after_failure(&self, record: &mut RolloutRecord) {
        let phase = self.after_failure(record);
        self.enter(phase, record);
        record.progress.awaits_final_statuses =
            phase == RolloutPhase::GoingBack && self.rollback_needs_permission(record) && !self.is_untouched(record);
    }

    fn fail(&self, failure: RolloutFailure, record: &mut RolloutRecord) {
        record.give_up_attempt();
        record.progress.is_transient = self.is_transient(failure.kind, record);
        record.progress.retry_after_s = failure.retry_after_s;
        record.progress.could_not_start = !failure.has_run;
        record.verdict.cause_kind = Some(failure.kind);
        record.verdict.cause = failure.cause;
        record.verdict.failed_pod = failure.pod;
        self.enter_after_failure(record);
    }

    /// `owned` has the pods of the ReplicaSet `name`.
    fn evaluation<'t>(
        &'t self,
        name: &str,
        owned: &'t [SharedObject],
        allowed_exits: i64,
        record: &RolloutRecord,
    ) -> ReplicaSetEvaluation<'t> {
        let context = self.context;
        let refusal = match self.find(name) {
            Some((set, _)) => {
                let failure = set.status().conditions.iter().find(|condition| condition.r#type == "ReplicaFailure");
                failure.map(|failure| failure.message.as_str())
            }
            None => context.last_refusal,
        };

        let stable = self.find(&record.verdict.stable);
        let rules = RolloutRules {
            subject: "the revision",
            pause_s: self.settings.watch_s.into(),
            deadline_s: self.deployment.spec().progress_deadline_seconds(),
            has_predecessor: stable.is_some(),
        };

        let mut observed: Vec<ObservedPod> =
            pods::pods(owned).filter_map(|(_, pod)| ObservedPod::of(pod, allowed_exits, context)).collect();
        if record.replaces_running && record.is_unverified(name) {
            observed.iter_mut().for_each(ObservedPod::reject_completion);
        }

        // Docker's restart policies get more exits, for runs that are short. In a trial, the app is down during each.
        let quick_exits_end = timer_start(record.progress.since_ms, context).plus_seconds(QUICK_EXITS_S);
        if self.trial.is_some() && record.verdict.phase == RolloutPhase::Watching && context.is_past(quick_exits_end) {
            observed.iter_mut().for_each(|pod| pod.limit_exits(allowed_exits.max(ALLOWED_STARTUP_EXITS)));
        }

        // The limits describe the new revision's probes.
        let is_stable = name == record.verdict.stable;
        let health_limits = if is_stable {
            HealthLimits::default()
        } else {
            let can_return = self.settings.updates_in_place && self.after_failure(record) == RolloutPhase::GoingBack;
            HealthLimits::of(self.deployment.meta(), can_return)
        };

        ReplicaSetEvaluation {
            health_limits,
            pods: observed,
            refusal,
            lacks_pods: self.find(name).is_none_or(|(set, _)| set.status().replicas < set.spec().replicas),
            lacks_copy: refusal.is_some()
                && self.find(name).is_some_and(|(set, _)| CopiesOfSet::of(set, context.view).has_pending_copy()),
            is_pinned: self.find(name).is_some_and(|(set, _)| is_pinned(set)),
            rules,
            is_stable_down: stable.is_some_and(|(set, counts)| set.spec().replicas > 0 && counts.ready == 0),
            frees_capacity: self.sets.iter().any(|set| set.status().terminating_replicas() > 0),
            context,
        }
    }

    pub fn pods_of(&self, name: &str, record: &RolloutRecord) -> Vec<SharedObject> {
        pods_since(self.find(name).map(|(set, _)| set), record.progress.since_ms, self.context)
    }

    /// Has the nodes pull the new images. Returns whether this pass goes on to evaluate the ReplicaSet.
    fn pull(&self, record: &mut RolloutRecord, findings: &mut PassFindings, plan: &mut ControllerPlan) -> bool {
        if !record.progress.needs_pull || self.replicas() == 0 {
            return true;
        }
        // The evaluation notices if admission rejects the ReplicaSet.
        let Some((set, _)) = self.find(&record.verdict.set) else { return true };

        match pull_first::advance(self, set, record, plan) {
            PullState::Pending(pins) => {
                record.verdict.waits_for = Some(RolloutWait::Pull);
                findings.resolved_pins = pins;
                findings.is_evaluating = true;
            }
            PullState::Blocked => findings.is_evaluating = true,
            PullState::Failed(failure) => self.fail(failure, record),
            PullState::Finished(pulled_on) => {
                let since_ms = self.context.now.unix_ms();
                record.progress = RolloutProgress { since_ms, pulled_on, ..RolloutProgress::default() };
            }
        }

        !record.progress.needs_pull
    }

    /// Observes the new pods. Returns whether an observation period or deadline is running.
    fn watch(&self, record: &mut RolloutRecord, plan: &mut ControllerPlan) -> bool {
        let name = record.verdict.set.clone();
        let found = self.find(&name);
        let needs_proof = record.is_unverified(&name) && self.replicas() > 0;
        let mut is_evaluating = false;
        if needs_proof {
            let after_failure = self.after_failure(record);
            // Failing fast helps only if a rollback is possible, and brings back pods that serve.
            let fails_fast =
                after_failure == RolloutPhase::GoingBack && (record.replaces_running || !self.may_stay_exited());
            let of_start = if fails_fast { 0 } else { ALLOWED_STARTUP_EXITS };
            let owned = self.pods_of(&name, record);
            let evaluation = self.evaluation(&name, &owned, record.progress.forgiven_exits.max(of_start), record);
            let ready = count(evaluation.ready());
            record.progress.proved = if record.skips_observation { ready } else { record.progress.proved.min(ready) };

            let by_status = evaluation.run(&mut record.progress, plan);
            match self.check_requests(by_status, &evaluation, record, plan) {
                EvaluationResult::Failed(fault) => {
                    self.fail(fault, record);
                    return false;
                }
                EvaluationResult::Open(waits_for) => {
                    record.verdict.waits_for = waits_for;
                    is_evaluating = true;
                }
                EvaluationResult::Passed => {
                    (record.progress.proved, is_evaluating) = (ready, record.progress.blocked_since_ms.is_some());
                }
            }
        }

        let is_full = found.is_some_and(|(_, counts)| counts.available >= self.replicas());
        if is_full && self.is_alone(&name) && (!needs_proof || record.progress.proved >= self.replicas()) {
            if needs_proof {
                record.verdict.stable = name;
            }
            self.enter(RolloutPhase::Released, record);
        }

        is_evaluating
    }

    /// Waits for permission to roll back, or for the pods to recover.
    fn hold(&self, record: &mut RolloutRecord, plan: &mut ControllerPlan) {
        let name = record.verdict.set.clone();
        if self.after_failure(record) != record.verdict.phase {
            return self.enter_after_failure(record);
        }

        // Without pods nothing can recover, so the rollout begins again once its obstacle is gone.
        if record.progress.needs_pull {
            let lacked_set = record.verdict.cause_kind == Some(FailureKind::AdmissionRejected);
            if self.find(&name).is_some() && (lacked_set || !self.has_pods_to_protect(record)) {
                record.switch_to(name, self.context.now);
            }
            return;
        }

        let owned = self.pods_of(&name, record);
        let mut evaluation = self.evaluation(&name, &owned, i64::MAX, record);

        // Only the observation period matters here: the rollout has already failed.
        evaluation.pods.retain(ObservedPod::is_good);
        evaluation.refusal = None;
        if !record.progress.could_not_start {
            evaluation.rules.pause_s = evaluation.rules.pause_s.max(RECOVERY_S);
        }

        let ready = count(&evaluation.pods);
        record.progress.proved = record.progress.proved.min(ready);
        let is_full = ready > 0 && self.find(&name).is_some_and(|(set, _)| ready >= set.spec().replicas);
        match evaluation.run(&mut record.progress, plan) {
            EvaluationResult::Passed if is_full && self.may_resume(&evaluation, record, plan) => {
                let retries = record.verdict.retries;
                record.verdict = RolloutRecord::begin(name, record.verdict.stable.clone(), self.context.now).verdict;
                record.verdict.retries = retries;
                record.progress.since_ms = self.context.now.unix_ms();
                record.progress.proved = ready;
                record.progress.forgiven_exits = evaluation.pods.iter().map(ObservedPod::most_exits).max().unwrap_or(0);
            }
            // A node has not acknowledged the observation period, so another one begins.
            EvaluationResult::Failed(_) => record.progress.ready_since_ms = self.context.now.unix_ms(),
            EvaluationResult::Passed | EvaluationResult::Open(_) => {}
        }
    }

    /// Lets the rollback begin if the final statuses of the failed revision's pods show that none has started.
    fn stop_unstarted(&self, record: &mut RolloutRecord, pods: &[SharedObject], plan: &mut ControllerPlan) {
        match unstarted::await_final_statuses(self, record, pods, plan) {
            FinalStatuses::Pending => {}
            FinalStatuses::NoneStarted => {
                record.unstarted = Some(UnstartedPods::none_since(self.context.now));
                self.enter(RolloutPhase::GoingBack, record);
            }
            FinalStatuses::Uncertain => {
                record.unstarted = None;
                self.enter_after_failure(record);
            }
        }
    }

    fn roll_back(&self, record: &mut RolloutRecord, plan: &mut ControllerPlan) {
        let stable = record.verdict.stable.clone();
        let ready = self.find(&stable).map_or(0, |(_, counts)| counts.ready);
        let serves_alone = ready >= self.replicas().min(1) && self.is_alone(&stable);
        if record.verdict.phase == RolloutPhase::Waiting {
            let may_retry = record.verdict.retries < MAX_RETRIES && !self.is_abandoned_update(&record.verdict);
            if serves_alone && ready > 0 && record.progress.could_not_start && may_retry {
                record.retry(self.context.now);
            } else if serves_alone {
                self.enter(RolloutPhase::RolledBack, record);
            }
        } else if serves_alone && ready >= self.replicas() {
            self.enter(RolloutPhase::RolledBack, record);
        } else if let Some(fault) = self.fault_of_stable(record, plan) {
            record.progress.could_not_start &= !fault.has_run;
            self.enter(if serves_alone { RolloutPhase::RolledBack } else { RolloutPhase::Waiting }, record);
            record.progress.stable_cause = if serves_alone { String::new() } else { fault.cause };
        }
    }

    /// Why the stable revision's pods fail to come back up.
    fn fault_of_stable(&self, record: &mut RolloutRecord, plan: &mut ControllerPlan) -> Option<RolloutFailure> {
        let owned = self.pods_of(&record.verdict.stable, record);
        let mut evaluation = self.evaluation(&record.verdict.stable, &owned, ALLOWED_STARTUP_EXITS, record);
        evaluation.pods.retain(|seen| !pods::counts_as_ready(seen.pod));
        let deadline_s = evaluation.rules.deadline_s;
        let has_unready_pod = !evaluation.pods.is_empty();

        match evaluation.run(&mut record.progress, plan) {
            // The failed revision must first give up the pods that it no longer needs.
            EvaluationResult::Failed(fault) if !self.is_shrinking(record) => Some(fault),
            EvaluationResult::Failed(_) => None,
            EvaluationResult::Open(_) if has_unready_pod => None,
            EvaluationResult::Open(_) | EvaluationResult::Passed => {
                let end = timer_start(record.progress.since_ms, self.context).plus_seconds(deadline_s + 1);
                let cause = format!("its pods are not back after {deadline_s} s");
                self.context
                    .is_due_or_requeue(end, plan)
                    .then(|| RolloutFailure::new(FailureKind::NotReady, &cause, None))
            }
        }
    }

    /// Whether the failed ReplicaSet still has pods that are not verified.
    fn is_shrinking(&self, record: &RolloutRecord) -> bool {
        self.find(&record.verdict.set).is_some_and(|(set, counts)| {
            set.spec().replicas.max(set.status().replicas) > counts.available.min(record.progress.proved)
        })
    }
}

fn has_claims(workload: &SharedObject) -> bool {
    templates::pod_of(workload).is_some_and(|pod| !claims::of_pod(&pod).is_empty())
}

fn is_pinned(set: &StoredReplicaSet) -> bool {
    !set.pins.is_empty() && set.pins.0.values().all(|pin| !pin.is_empty())
}
