//! Decides whether the rollout of a Sidecar (an object that injects a container into the pods it selects, its
//! `members`) continues, is complete or has failed. A revision is *verified* once a pod has run it successfully. The
//! *stable* revision is the one that new pods get and that a rollback returns to.
//!
//! The status records the step number and each pod records its revision, so another API server can take over at any
//! time.

use std::collections::HashSet;

use minipod_proto::{
    Resource,
    disruption::is_on_trial,
    sidecars::{Phase, Revision, Sidecar, Status},
    v1::Time,
};

use super::{
    batch::{BatchChooser, PodBatch},
    history,
    observe::Observer,
    selected_pod::{RECHECK_S, SelectedPod, UpdateState},
    steps,
    summary::failure_condition,
    templates::TemplateChecks,
    versions::SidecarChange,
};
use crate::{
    ControllerPlan, ObjectRef,
    rollout_analysis::{
        self as analysis, FailureCause, PodEvidence, PodFinding, PriorHealth, RolloutRules, RolloutVerdict,
    },
};

/// How long a pod must be ready to verify a first revision. This is short, because an idle app may soon be paused or
/// scaled to zero.
const FIRST_VERIFICATION_S: i64 = 2;
/// The same for a sidecar that has crashed, for example because it was installed before its backend.
const FIRST_VERIFICATION_AFTER_CRASH_S: i64 = 60;
/// After this time, a step continues without the pods that disruption budgets block. Otherwise one budget could keep a
/// revision unverified forever, and any later crash would roll back all pods.
const DISRUPTION_BUDGET_TIMEOUT_S: i64 = 600;

/// Plans one reconcile pass of a Sidecar's rollout.
pub(super) struct RolloutPlanner<'a> {
    sidecar: &'a Sidecar,
    members: &'a [SelectedPod<'a>],
    chooser: &'a BatchChooser<'a>,
    /// The pods that have terminated with the newest revision.
    ended: &'a [PodEvidence<'a>],
    rules: RolloutRules,
    now: Time,
    pub status: Status,
    pub plan: ControllerPlan,
    pub trials: Vec<(ObjectRef, SidecarChange)>,
    pub choice: PodBatch,
}

/// Whether a pod that has the revision was healthy before. Only such pods count for the size of a step.
fn was_healthy(member: &SelectedPod) -> bool {
    member.current.is_some_and(|current| !current.replaces_unready)
        && member.evidence.as_ref().is_none_or(|evidence| evidence.before != PriorHealth::Unhealthy)
}

fn works(member: &SelectedPod) -> bool {
    member.report().is_some_and(|report| report.ready && report.crash.is_empty())
}

impl<'a> RolloutPlanner<'a> {
    pub fn decide(
        chooser: &'a BatchChooser<'a>,
        observer: &Observer,
        ended: &'a [PodEvidence<'a>],
        template_checks: &TemplateChecks,
    ) -> Self {
        let BatchChooser { sidecar, members, context, .. } = *chooser;
        let mut planner = RolloutPlanner {
            sidecar,
            members,
            chooser,
            ended,
            rules: steps::rules(sidecar),
            now: context.now,
            status: Status { watch_until: None, ..sidecar.status.clone() },
            plan: ControllerPlan::default(),
            trials: Vec::new(),
            choice: PodBatch::default(),
        };

        // A client may have overwritten the status. The next write of the spec repairs it.
        if sidecar.status.find(sidecar.status.revision).is_some() && !planner.pin_image() {
            planner.status.phase = planner.next_phase(observer, template_checks);
        }

        // After a new failure or a new image the pod states are out of date, and the next plan follows at once.
        if planner.status.revisions == sidecar.status.revisions {
            planner.finish_observations();
        }
        planner
    }

    fn next_phase(&mut self, observer: &Observer, template_checks: &TemplateChecks) -> Phase {
        let status = &self.sidecar.status;
        let is_stable = status.revision == status.stable_revision;
        if !is_stable || !(template_checks.is_open || template_checks.failure.is_some()) {
            self.verify_first_revision();
        }

        if history::failure(status).is_some() {
            let phase = self.after_failure();
            let goes_on = phase == Phase::RollingBack && self.status.stable_revision == status.stable_revision;
            return if goes_on { self.change_all(Phase::RollingBack, Phase::RolledBack) } else { phase };
        }

        let (evidence, refusal): (Vec<&PodEvidence>, _) = if is_stable {
            // A first revision stays in the pods that were created with it, unless it keeps a scaled-to-zero app from
            // waking.
            let waking = self.updated().filter(|member| observer.wake_of(member).is_some());
            (waking.flat_map(|member| &member.evidence).collect(), None)
        } else {
            (self.updated().flat_map(|member| &member.evidence).chain(self.ended).collect(), self.find_refusal())
        };

        let has_candidates = self.members.iter().any(|it| matches!(it.state, UpdateState::Outdated) && it.is_running());
        let verdict = match refusal.or_else(|| template_checks.failure.clone()) {
            Some(cause) => RolloutVerdict::Failed(cause),
            None => analysis::evaluate(&evidence, has_candidates, &self.rules, self.now),
        };
        if let RolloutVerdict::Wait(analysis::PendingVerdict { until: Some(until), .. }) = verdict {
            self.plan.wake_at(until);
        }

        match verdict {
            RolloutVerdict::Failed(cause) => {
                self.status.conditions.push(failure_condition(status, cause.summary, self.now));
                self.edit_revision(status.revision, |revision| {
                    revision.failure = cause.message;
                    revision.released = false;
                });
                self.after_failure()
            }
            _ if template_checks.is_open => status.phase,
            _ if is_stable => self.change_all(Phase::Progressing, Phase::Complete),
            _ if self.sidecar.spec.paused => Phase::Paused,
            verdict => self.advance(&verdict),
        }
    }

    fn after_failure(&mut self) -> Phase {
        if !self.sidecar.spec.rollout.auto_rollback {
            return Phase::Failed;
        }
        if self.status.find(self.status.stable_revision).is_some_and(|stable| !stable.released) {
            self.status.stable_revision = 0;
        }
        Phase::RollingBack
    }

    fn edit_revision(&mut self, number: i64, edit: impl FnOnce(&mut Revision)) {
        if let Some(revision) = self.status.revisions.iter_mut().find(|revision| revision.number == number) {
            edit(revision);
        }
    }

    fn updated(&self) -> impl Iterator<Item = &'a SelectedPod<'a>> + use<'a> {
        self.members.iter().filter(|member| matches!(member.state, UpdateState::Updated))
    }

    fn trying(&self) -> impl Iterator<Item = &'a SelectedPod<'a>> + use<'a> {
        self.members.iter().filter(|member| member.is_verifying_revision())
    }

    fn has_success(&self) -> bool {
        self.ended.iter().any(|ended| ended.state == analysis::UpdatedPodState::Settled(PodFinding::Verified))
    }

    /// Records the first image that a node reports for the desired revision. Returns whether it has done so.
    fn pin_image(&mut self) -> bool {
        let Some(wanted) = history::wanted(self.sidecar).filter(|wanted| wanted.image.is_none()) else { return false };
        let Some(image) = self.trying().find_map(|member| member.report()?.image.clone()) else { return false };
        self.edit_revision(wanted.number, |revision| revision.image = Some(image));
        true
    }

    /// A first revision that had no pod to update is stable immediately, but is a rollback target only after a pod has
    /// run it.
    fn verify_first_revision(&mut self) {
        let Sidecar { status, metadata, .. } = self.sidecar;
        let Some(first) = status.find(status.stable_revision).filter(|it| !it.released && it.failure.is_empty()) else {
            return;
        };

        let is_newest = first.number == status.revision;
        let proved_at = |member: &SelectedPod| {
            let current = member.current.filter(|it| it.revision == first.number && it.source_uid == metadata.uid)?;
            let ready = member.pod.condition("Ready").filter(|ready| ready.status == "True")?;
            let seconds = match member.report().filter(|report| report.ready)? {
                report if !report.crash.is_empty() => FIRST_VERIFICATION_AFTER_CRASH_S,
                _ if is_newest => FIRST_VERIFICATION_S,
                _ => return Some(self.now),
            };
            let since = ready.last_transition_time.into_iter().chain(current.since).max_by_key(Time::unix_ms)?;
            Some(if self.chooser.context.is_ahead(since) { self.now } else { since.plus_seconds(seconds) })
        };

        let of_job = (is_newest && self.has_success()).then_some(self.now);
        let earliest = self.members.iter().filter_map(proved_at).chain(of_job).min_by_key(Time::unix_ms);
        if earliest.is_some_and(|time| self.chooser.context.is_due_or_requeue(time, &mut self.plan)) {
            self.edit_revision(first.number, |revision| revision.released = true);
        }
    }

    /// Stops observing the pods whose result is known, so that they stop counting against their workloads' limits and
    /// disruption budgets.
    fn finish_observations(&mut self) {
        let changing: HashSet<String> = self.choice.changes.iter().map(|(pod, _)| pod.uid.clone()).collect();
        for member in self.members.iter().filter(|it| it.is_on_trial() && it.is_reachable) {
            match member.finding(self.sidecar, self.now) {
                _ if changing.contains(member.pod.uid()) => {}
                Some(PodFinding::Pending(until)) => until.into_iter().for_each(|until| self.plan.wake_at(until)),
                _ => {
                    let change = SidecarChange::EndTrial { source: self.sidecar.source() };
                    self.choice.changes.push((member.target(), change));
                }
            }
        }
    }

    /// Updates all pods to the stable revision, without steps. The phase is `going` until all have it, and stays `done`
    /// afterwards.
    fn change_all(&mut self, going: Phase, done: Phase) -> Phase {
        self.choice = self.chooser.choose(usize::MAX, true);
        if self.status.phase == done && self.status.observed_generation == self.sidecar.metadata.generation {
            return done;
        }

        let keeps_another = |member: &SelectedPod| {
            matches!(member.state, UpdateState::UpdateFailed(_))
                && member.current.is_some_and(|it| it.revision > self.status.stable_revision)
        };
        let has_rest = self.members.iter().any(|member| member.must_change() || keeps_another(member));
        let evidence: Vec<&PodEvidence> = self.trying().flat_map(|member| &member.evidence).collect();
        let wait = analysis::wait(&evidence, &self.rules, self.now);
        if let Some(until) = wait.and_then(|wait| wait.until) {
            self.plan.wake_at(until);
        }

        if has_rest || wait.is_some() { going } else { done }
    }

    /// Finds a failure that occurs before any new sidecar starts.
    fn find_refusal(&self) -> Option<FailureCause> {
        let refusal = self.members.iter().find_map(|member| match &member.state {
            UpdateState::UpdateFailed(failed_update) if failed_update.blames_revision => {
                let summary = format!("admission refuses pod {} with it", member.pod.key());
                Some(FailureCause::quoting(summary, &failed_update.blocker.message))
            }
            _ => None,
        });
        refusal.or_else(|| {
            let mut with_sidecar = self.members.iter().filter(|member| member.current.is_some()).peekable();
            let first = *with_sidecar.peek()?;
            let message = &first.blocker()?.message;
            with_sidecar
                .all(|member| member.blocker().is_some_and(|blocker| !blocker.reason.is_temporary()))
                .then(|| FailureCause::quoting(format!("no pod can get it; pod {}", first.pod.key()), message))
        })
    }

    /// Executes the current step, or moves on to the next one.
    fn advance(&mut self, verdict: &RolloutVerdict) -> Phase {
        let is_changing = matches!(verdict, RolloutVerdict::Wait(wait) if wait.is_changing);
        let lacks_verification = *verdict == RolloutVerdict::Inconclusive;
        let steps = steps::of(&self.sidecar.spec.rollout);
        let step = self.status.step.clamp(1, steps.len());
        let is_last = step == steps.len();
        let reached = self.trying().filter(|member| was_healthy(member)).count();
        let left = self.members.iter().filter(|member| member.must_change() && member.is_running()).count();
        let unreachable = self.members.iter().filter(|member| !member.is_reachable && member.is_running());
        let all = reached + left + unreachable.clone().count();
        let away =
            unreachable.filter(|member| matches!(member.state, UpdateState::Updated) && was_healthy(member)).count();

        // Updated pods on unreachable nodes count for the step, so the controller updates no others in their place.
        // But at least one updated pod must be reachable, to show that the revision works.
        let size_of = |step: usize| {
            let step = &steps[step - 1];
            step.of(reached + left).min(step.of(all).saturating_sub(away).max(1))
        };

        let needs_witness = lacks_verification && self.trying().all(|member| member.report().is_some());
        let missing = size_of(step).saturating_sub(reached).max(needs_witness.into());
        self.choose_pods(if is_last { usize::MAX } else { missing }, is_changing);
        let is_filled =
            if is_last { !self.members.iter().any(SelectedPod::must_change) } else { reached >= size_of(step) };
        let is_filled = is_filled || (*verdict == RolloutVerdict::Verified && self.is_held_only_by_budgets());

        // The observation period restarts when its pods are gone. The pods of short Jobs have to share one.
        if !self.trying().any(works) && !self.has_success() {
            self.status.step_done_at = None;
        }

        // A revision must not advance just because the nodes of its pods are unreachable.
        if lacks_verification
            && self
                .members
                .iter()
                .any(|it| it.may_verify_revision() && !(it.is_verifying_revision() && it.report().is_some()))
        {
            self.plan.wake_at(self.now.plus_seconds(RECHECK_S));
            return Phase::Progressing;
        }
        if !is_filled
            || is_changing
            || !(lacks_verification || self.watch_step())
            || matches!(verdict, RolloutVerdict::Wait(_))
        {
            return Phase::Progressing;
        }

        if is_last {
            // If no pod has verified the revision, new pods get it from now on, and the rollout is evaluated once they
            // have run it.
            if !lacks_verification || self.status.stable_revision == 0 {
                self.status.stable_revision = self.status.revision;
                self.edit_revision(self.status.revision, |revision| revision.released = !lacks_verification);
            }
            return if self.members.iter().any(SelectedPod::must_change) {
                Phase::Progressing
            } else {
                Phase::Complete
            };
        }

        self.status.step = (step + 1..steps.len()).find(|next| size_of(*next) > reached).unwrap_or(steps.len());
        self.status.step_started_at = Some(self.now.into());
        self.status.step_done_at = None;
        Phase::Progressing
    }

    fn is_held_only_by_budgets(&self) -> bool {
        let is_held = |member: &SelectedPod| self.choice.budgeted.contains_key(member.pod.uid());
        self.status
            .step_started_at
            .is_some_and(|at| (self.now.seconds - at.seconds).abs() >= DISRUPTION_BUDGET_TIMEOUT_S)
            && self.members.iter().all(|it| !is_on_trial(it.pod) && (!it.must_change() || is_held(it)))
    }

    /// Starts or continues the observation period of a step whose pods are ready. Returns whether it is over.
    fn watch_step(&mut self) -> bool {
        // The wall clock may have been set back.
        self.status.step_done_at.take_if(|at| at.seconds > self.now.seconds);
        let done_at = *self.status.step_done_at.get_or_insert(self.now.into());
        let end = Time::from_unix(done_at.seconds, done_at.nanos).plus_seconds(self.rules.observation_s());
        let is_over = self.chooser.context.is_due_or_requeue(end, &mut self.plan);
        if !is_over {
            // JSON timestamps have a resolution of one second.
            self.status.watch_until = Some(Time::from_unix(end.seconds, 0));
        }

        is_over
    }

    /// Updates all unready pods, and up to `count` others. Pods that are not running yet wait for the last step.
    fn choose_pods(&mut self, count: usize, is_changing: bool) {
        let wanted = history::wanted(self.sidecar);
        let awaits_proof =
            !self.trying().any(works) && self.members.iter().any(|it| it.is_running() && it.may_verify_revision());

        // One pod is updated first, and resolves the image for all others.
        let needs_image = wanted.is_some_and(|it| it.image.is_none())
            && self.members.iter().any(|it| it.may_change(self.now) && it.is_running() && !it.is_unready());
        let is_looking = is_changing && self.trying().any(was_healthy);
        let allowed = if needs_image { count.min(usize::from(!is_looking)) } else { count };
        self.choice = self.chooser.choose(allowed, count == usize::MAX && !awaits_proof);

        // Each namespace has its own admission rules. If one rejects the revision, the rollout fails before any pod is
        // updated.
        let begins = !self.choice.changes.is_empty() && self.trying().next().is_none();
        if begins && self.sidecar.metadata.namespace.is_empty() {
            let mut samples: Vec<_> =
                self.members.iter().filter(|it| matches!(it.state, UpdateState::Outdated)).collect();
            samples.dedup_by_key(|member| member.pod.namespace());
            self.trials = samples.into_iter().map(|member| member.change_to(self.sidecar, wanted, false)).collect();
        }
    }
}
