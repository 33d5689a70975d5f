//! Decides which pods change next, and whether a release goes on, is complete or has failed.
//!
//! The status has the number of the step, and each pod has its revision. So another API server can go on at any time.

use minipod_proto::{
    Resource,
    helpers::{CREATING, HANDING_OVER},
    sidecars::{Phase, Revision, Sidecar, Status},
    v1::{Pod, Time},
};

use super::{
    history,
    member::{Member, State},
    steps,
    versions::HelperChange,
};
use crate::{ObjectRef, Plan};

/// The shortest time for which the helpers of a step are watched. A helper without a probe is ready as soon as it runs,
/// even if it crashes in the next moment.
const MIN_WATCH_S: i64 = 1;
/// A single pod may fail for its own reasons.
const MIN_FAILED_PODS: usize = 2;
/// The waiting reasons that fail a release before its deadline. One failed pull may be the registry's fault.
const HOPELESS: [&str; 3] = ["ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName"];

/// One decision on a Sidecar.
pub(super) struct Release<'a> {
    sidecar: &'a Sidecar,
    members: &'a [Member<'a>],
    now: Time,
    pub status: Status,
    pub plan: Plan,
    pub trials: Vec<(ObjectRef, HelperChange)>,
    pub changes: Vec<(ObjectRef, HelperChange)>,
}

/// Whether a pod that tries the revision was ready before. Only such pods count for the size of a step.
fn was_ready(member: &Member) -> bool {
    member.current.is_some_and(|current| !current.replaces_unready)
}

/// Whether a pod that was ready before its helper changed is not ready now.
fn has_become_unready(member: &Member) -> bool {
    let has_changed = member.current.is_some_and(|current| current.run_name != current.name());
    has_changed && was_ready(member) && member.is_running() && !member.pod.condition_true("Ready")
}

fn has_failed(pod: &Pod) -> bool {
    pod.phase() == minipod_proto::Phase::Failed
}

fn works(member: &Member) -> bool {
    member.report().is_some_and(|report| report.ready && report.crash.is_empty())
}

impl<'a> Release<'a> {
    /// `ended` has the pods that have ended with the newest revision.
    pub fn decide(sidecar: &'a Sidecar, members: &'a [Member<'a>], ended: &[&Pod], now: Time) -> Release<'a> {
        let status = sidecar.status.clone();
        let mut release =
            Release { sidecar, members, now, status, plan: Plan::default(), trials: Vec::new(), changes: Vec::new() };
        let status = &sidecar.status;
        let goes_back = sidecar.spec.rollout.auto_rollback;
        // A client has overwritten the status. The next write of the spec mends it.
        if status.find(status.revision).is_none() || release.pin_image() {
            return release;
        }
        release.status.phase = match history::failure(status) {
            Some(_) if goes_back => release.change_all(Phase::RollingBack, Phase::RolledBack),
            Some(_) => Phase::Failed,
            None if status.revision == status.stable_revision => {
                release.change_all(Phase::Progressing, Phase::Complete)
            }
            None => match release.find_failure().or_else(|| release.find_failed_pods(ended)) {
                Some(failure) => {
                    release.edit_revision(status.revision, |revision| revision.failure = failure);
                    if goes_back { Phase::RollingBack } else { Phase::Failed }
                }
                None => release.advance(ended),
            },
        };
        release
    }

    fn edit_revision(&mut self, number: i64, edit: impl FnOnce(&mut Revision)) {
        if let Some(revision) = self.status.revisions.iter_mut().find(|revision| revision.number == number) {
            edit(revision);
        }
    }

    fn trying(&self) -> impl Iterator<Item = &'a Member<'a>> + use<'a> {
        self.members.iter().filter(|member| member.is_trying())
    }

    /// Records the first image that a node reports for the wanted revision. Returns whether it has done so.
    fn pin_image(&mut self) -> bool {
        let Some(wanted) = history::wanted(self.sidecar).filter(|wanted| wanted.image.is_none()) else { return false };
        let Some(image) = self.trying().find_map(|member| member.report()?.image.clone()) else { return false };
        self.edit_revision(wanted.number, |revision| revision.image = Some(image));
        true
    }

    /// The time by which a pod's new version must be ready. It begins again when the version or its pod stops being
    /// ready, so that one bad moment fails no release. The grace period of the old version does not count.
    fn deadline(&self, member: &Member) -> Time {
        let unready_since = match member.report() {
            Some(report) if !report.ready => report.unready_since.or(Some(self.now)),
            _ => member.pod.condition("Ready").filter(|it| it.status != "True").and_then(|it| it.last_transition_time),
        };
        let times = member.current.and_then(|current| current.since).into_iter().chain(unready_since);
        times.max_by_key(Time::unix_ms).unwrap_or(self.now).plus_seconds(self.sidecar.spec.rollout.deadline_seconds)
    }

    fn is_overdue(&self, member: &Member) -> bool {
        self.deadline(member).unix_ms() <= self.now.unix_ms()
    }

    /// Whether some pod is still changing. If so, the plan wakes at its deadline.
    fn is_under_way(&mut self) -> bool {
        let has_proof = self.trying().any(works);
        let is_changing = |member: &&Member| match member.report() {
            None => true,
            Some(report) if report.ready => member.versions().count() > 1 || has_become_unready(member),
            Some(report) => {
                was_ready(member) || !has_proof || matches!(report.reason.as_str(), CREATING | HANDING_OVER)
            }
        };
        let changing = self.trying().filter(is_changing).filter(|member| !self.is_overdue(member));
        let next_deadline = changing.map(|member| self.deadline(member)).min_by_key(Time::unix_ms);
        next_deadline.inspect(|deadline| self.plan.wake_at(*deadline)).is_some()
    }

    /// Gives all pods the stable revision at once. The phase is `done` from the time when all have had it.
    fn change_all(&mut self, going: Phase, done: Phase) -> Phase {
        let wanted = history::wanted(self.sidecar);
        let due = self.members.iter().filter(|member| member.may_change(self.now));
        self.changes = due.map(|member| member.change_to(self.sidecar, wanted)).collect();
        let keeps_another = |member: &Member| {
            matches!(member.state, State::SetBack(_))
                && member.current.is_some_and(|it| it.revision > self.status.stable_revision)
        };
        let is_going =
            self.members.iter().any(|member| member.must_change() || keeps_another(member)) || self.is_under_way();
        let was_done = self.status.phase == done && self.status.observed_generation == self.sidecar.metadata.generation;
        if is_going && !was_done { going } else { done }
    }

    fn find_failure(&self) -> Option<String> {
        let name = |member: &Member| format!("pod {}", member.pod.key());
        let refusal = self.members.iter().find_map(|member| match &member.state {
            State::SetBack(setback) if setback.blames_revision => {
                Some(format!("admission refuses {} with it: {}", name(member), setback.obstacle.message))
            }
            _ => None,
        });
        // Pods that were unready before can only show that the revision works nowhere.
        let fails_everywhere = self.trying().all(|member| self.fault(member).is_some())
            && !self.members.iter().any(|member| matches!(member.state, State::Outdated) && member.is_running());
        let fault = || {
            let mut judged = self.trying().filter(|member| was_ready(member) || fails_everywhere);
            judged.find_map(|member| Some(format!("in {}, {}", name(member), self.fault(member)?)))
        };
        // Among many apps, one may become unready for its own reasons.
        let harm = || {
            let harmed: Vec<_> = self.trying().filter(|it| has_become_unready(it) && self.is_overdue(it)).collect();
            let is_majority = harmed.len() * 2 > self.trying().filter(|member| was_ready(member)).count();
            harmed.first().filter(|_| is_majority).map(|member| format!("{} is no longer ready", name(member)))
        };
        let misfit = || {
            let mut with_helper = self.members.iter().filter(|member| member.current.is_some()).peekable();
            let first = *with_helper.peek()?;
            let message = &first.obstacle()?.message;
            with_helper
                .all(|member| member.obstacle().is_some_and(|obstacle| !obstacle.reason.is_temporary()))
                .then(|| format!("no pod can get it; {}: {message}", name(first)))
        };
        refusal.or_else(fault).or_else(harm).or_else(misfit)
    }

    /// Finds a revision that makes whole pods fail. Each such pod leaves its step, and the next one would follow it.
    fn find_failed_pods(&self, ended: &[&Pod]) -> Option<String> {
        let (failed, succeeded): (Vec<&Pod>, Vec<&Pod>) = ended.iter().partition(|pod| has_failed(pod));
        let is_most = failed.len() >= MIN_FAILED_PODS && failed.len() > succeeded.len() + self.trying().count();
        failed
            .first()
            .filter(|_| is_most)
            .map(|pod| format!("{} pods have failed with it, such as {}", failed.len(), pod.key()))
    }

    /// How the new version has failed in a pod.
    fn fault(&self, member: &Member) -> Option<String> {
        let report = member.report()?;
        let state = || format!("{}: {}", report.reason, report.message);
        if !report.crash.is_empty() {
            Some(format!("the helper has crashed: {}", report.crash))
        } else if HOPELESS.contains(&report.reason.as_str()) {
            Some(format!("the helper cannot get its image: {}", state()))
        } else if !report.ready && self.is_overdue(member) {
            Some(format!("the helper is not ready after {} s: {}", self.sidecar.spec.rollout.deadline_seconds, state()))
        } else {
            None
        }
    }

    /// Performs the present step, or moves on to the next one.
    fn advance(&mut self, ended: &[&Pod]) -> Phase {
        let is_under_way = self.is_under_way();
        if self.sidecar.spec.paused {
            return Phase::Paused;
        }
        let rollout = &self.sidecar.spec.rollout;
        let steps = steps::of(rollout);
        let step = self.status.step.clamp(1, steps.len());
        let is_last = step == steps.len();
        let reached = self.trying().filter(|member| was_ready(member)).count();
        let left = self.members.iter().filter(|member| member.must_change() && member.is_running()).count();
        let unreachable = self.members.iter().filter(|member| !member.is_reachable && member.is_running());
        let all = reached + left + unreachable.clone().count();
        let away = unreachable.filter(|member| matches!(member.state, State::Updated) && was_ready(member)).count();
        // Updated pods on unreachable nodes count for the step, so the controller updates no others in their place.
        // But at least one updated pod must be reachable, to show that the revision works.
        let size_of = |step: usize| {
            let step = &steps[step - 1];
            step.of(reached + left).min(step.of(all).saturating_sub(away).max(1))
        };
        self.choose_pods(if is_last { usize::MAX } else { size_of(step).saturating_sub(reached) }, is_under_way);
        let is_filled = if is_last { !self.members.iter().any(Member::must_change) } else { reached >= size_of(step) };
        let has_proof = self.trying().any(works);
        // The watch begins again when its pods are gone. The pods of short Jobs have to share one.
        if !has_proof && ended.iter().all(|pod| has_failed(pod)) {
            self.status.step_done_at = None;
        }
        // A revision must not become stable only because the nodes of its pods are silent.
        let awaits_proof = !has_proof && self.members.iter().any(Member::could_try);
        if awaits_proof {
            self.plan.wake_at(self.now.plus_seconds(super::RECHECK_S));
            return Phase::Progressing;
        }
        if !is_filled || (is_under_way && self.status.step_done_at.is_none()) {
            return Phase::Progressing;
        }
        // New pods get the revision from now on. The release is judged when they have tried it.
        if is_last && !has_proof && self.status.stable_revision > 0 {
            return Phase::Complete;
        }
        // The wall clock may have been set back.
        self.status.step_done_at.take_if(|at| at.seconds > self.now.seconds);
        let done_at = *self.status.step_done_at.get_or_insert(self.now.into());
        let watch_s = if is_last { MIN_WATCH_S } else { rollout.pause_seconds.max(MIN_WATCH_S) };
        let watched_at = Time::from_unix(done_at.seconds, done_at.nanos).plus_seconds(watch_s);
        if is_under_way {
            return Phase::Progressing;
        }
        if has_proof && self.now.unix_ms() < watched_at.unix_ms() {
            self.plan.wake_at(watched_at);
            return Phase::Progressing;
        }
        if is_last {
            self.status.stable_revision = self.status.revision;
            self.edit_revision(self.status.revision, |revision| revision.released = true);
            return Phase::Complete;
        }
        self.status.step = (step + 1..steps.len()).find(|next| size_of(*next) > reached).unwrap_or(steps.len());
        self.status.step_started_at = Some(self.now.into());
        self.status.step_done_at = None;
        Phase::Progressing
    }

    /// Changes all unready pods, and up to `budget` others. Pods that do not run yet wait for the last step.
    fn choose_pods(&mut self, budget: usize, is_under_way: bool) {
        let wanted = history::wanted(self.sidecar);
        let due = self.members.iter().filter(|member| member.may_change(self.now));
        let (mut chosen, mut others): (Vec<&Member>, Vec<&Member>) = due.partition(|member| member.is_unready());
        let awaits_proof = !self.trying().any(works) && self.members.iter().any(|it| it.is_running() && it.could_try());
        others.retain(|member| member.is_running() || (budget == usize::MAX && !awaits_proof));
        others.sort_by_key(|member| {
            let tried_at = if let State::SetBack(setback) = &member.state { setback.at.unix_ms() } else { 0 };
            let is_stable = member.current.is_none_or(|current| current.revision == self.status.stable_revision);
            // An old pod is the most likely one to outlast the step.
            (tried_at, !member.is_running(), is_stable, member.pod.meta().creation_timestamp.map(|time| time.seconds))
        });
        // One pod goes ahead and finds the image for all others.
        let needs_image = wanted.is_some_and(|it| it.image.is_none()) && others.iter().any(|it| it.is_running());
        let is_looking = is_under_way && self.trying().any(was_ready);
        others.truncate(if needs_image { budget.min(usize::from(!is_looking)) } else { budget });
        chosen.append(&mut others);
        // Each namespace has its own rules. If one refuses the revision, the release ends before its first pod.
        if !chosen.is_empty() && self.sidecar.metadata.namespace.is_empty() && self.trying().next().is_none() {
            let mut samples: Vec<_> = self.members.iter().filter(|it| matches!(it.state, State::Outdated)).collect();
            samples.dedup_by_key(|member| member.pod.namespace());
            self.trials = samples.into_iter().map(|member| member.change_to(self.sidecar, wanted)).collect();
        }
        self.changes = chosen.into_iter().map(|member| member.change_to(self.sidecar, wanted)).collect();
    }
}
