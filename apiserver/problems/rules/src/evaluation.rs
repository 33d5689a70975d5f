//! One evaluation of the problem rules. It provides their input, and decides which of the bad states that they report
//! have lasted long enough to be *problems*. A problem has *begun* once it has been listed. Until then it is
//! *pending*: visible to whoever asks, but without an alert.

use std::collections::BTreeMap;

use minipod_api_types::ClusterView;
use minipod_clock::Timers;
use minipod_decisions::route_fault::RouteFault;
use minipod_proto::v1::Time;

use crate::{FaultStarts, Problem, ProblemId, ProblemKind, ProblemObject, TimeScale, data::DataFacts, silences};

/// After the API server starts or its clock jumps, stored states may be stale. Nodes and controllers get at most this
/// long to correct them.
pub(crate) const SETTLE_S: i64 = 180;

/// Cluster state that is not in any API object.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ClusterFacts {
    /// Whether a default scheduler is connected to any API server. `None` if this server cannot tell.
    pub has_scheduler: Option<bool>,
    /// The time at which the last scheduler disconnected, if this server knows it.
    pub scheduler_left_at: Option<Time>,
    /// Whether only the API server restarted: its machine was up before, and its clock has not jumped since.
    pub is_mere_restart: bool,
    /// The datastore, API servers, certificates, clocks and volume usage.
    pub data: DataFacts,
    /// The faults of routes and Services. Of one route's faults, those without a ready pod come last.
    pub routes: Vec<RouteFault>,
    /// When the configuration faults among them began.
    pub fault_starts: FaultStarts,
}

/// A bad state that an evaluation found, or could not rule out.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observation {
    pub since_ms: i64,
    /// `None` while the state has not lasted long enough, or another problem hides it.
    pub listed: Option<Problem>,
    /// Whether the state has been a problem. It is then listed again without a wait.
    pub has_begun: bool,
    /// When an evaluation first stopped listing the problem.
    unlisted_ms: Option<i64>,
    /// When the rules first stopped reporting the problem.
    missed_ms: Option<i64>,
    /// Why a state that has not begun is not listed.
    pub delay: Delay,
}

/// Why a state is not a problem yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Delay {
    /// The state has not lasted long enough.
    #[default]
    TooRecent,
    /// The state has not lasted long enough, and no object records when it began.
    Undated,
    /// Another problem explains the state.
    Hidden,
    /// The problem that hid the state is resolved, and the state has until this time to clear too.
    RecoversUntil(i64),
}

/// The input and the output of the rules.
pub(crate) struct Evaluation<'a> {
    /// Read-only access to the cluster's cached objects.
    pub view: &'a dyn ClusterView,
    pub facts: &'a ClusterFacts,
    pub now: Time,
    pub timers: Timers,
    pub time_scale: TimeScale,
    /// Whether the tracker is so new that it may not have seen enough of a problem that another server has listed.
    pub is_warming_up: bool,
    /// Whether this is the tracker's first evaluation, which cannot know how long the states have existed.
    pub is_first: bool,
    /// Whether a state is withheld only because the API server has just started, or its clock has jumped.
    pub holds_back: bool,
    /// The observations from the previous evaluation.
    pub before: &'a BTreeMap<ProblemId, Observation>,
    pub found: BTreeMap<ProblemId, Observation>,
    /// The failures that exist now. Those that are also listed in `found` do not count.
    pub pending: BTreeMap<ProblemId, Problem>,
    /// The failures that are too recent to be problems, from [`Evaluation::report_early`].
    pub early_reports: BTreeMap<ProblemId, Problem>,
    /// The earliest time at which a rule's result would change.
    pub next_ms: Option<i64>,
}

impl Evaluation<'_> {
    /// Reports a bad state. It is pending until it has lasted for its kind's threshold. `since` is its start according
    /// to the objects. If that is missing or in the future, the state counts from the first evaluation that found it.
    ///
    /// A state that follows one of its counterpart kind (another form of the same failure) inherits that one's start,
    /// and keeps its problem open.
    pub fn report(&mut self, since: Option<Time>, problem: Problem) {
        self.report_after(problem.id.kind.normal_s(), since, problem);
    }

    /// As [`Evaluation::report`], for a state that is normal progress during its first `normal_s` seconds.
    pub fn report_after(&mut self, normal_s: i64, mut since: Option<Time>, problem: Problem) {
        let mut has_begun = self.has_begun(&problem.id);
        if let Some(kind) = problem.id.kind.counterpart() {
            let counterpart = ProblemId { object: problem.id.object.clone(), kind };
            let mut observation = self.unlisted(&counterpart, i64::MAX);
            if let Some(earlier) =
                self.before.get(&counterpart).filter(|earlier| earlier.since_ms <= self.timers.now_ms)
            {
                since = Some(Time::from_unix_ms(earlier.since_ms.min(self.since_ms(&problem.id, since))));
                observation.since_ms = earlier.since_ms;
            }
            has_begun |= observation.has_begun;
            self.found.insert(counterpart, observation);
        }

        if has_begun || self.is_due(problem.id.kind, self.since_ms(&problem.id, since)) {
            self.list(since, problem);
        } else {
            self.wait(problem.id.clone(), since);
            if self.has_passed(self.since_ms(&problem.id, since), normal_s) {
                self.report_pending(since, problem);
            }
        }
    }

    /// Shows a failure as pending. This alone never makes it a lasting problem.
    pub fn report_pending(&mut self, since: Option<Time>, mut problem: Problem) {
        problem.since = Time::from_unix_ms(self.since_ms(&problem.id, since).min(self.timers.now_ms));
        self.pending.insert(problem.id.clone(), problem);
    }

    /// The lasting and pending problems that the rules have reported so far.
    pub fn visible_problems(&self) -> impl Iterator<Item = &Problem> {
        let lasting = self.found.values().filter_map(|observation| observation.listed.as_ref());
        lasting.chain(self.pending.values().filter(|problem| !self.is_listed(&problem.id)))
    }

    /// As [`Evaluation::visible_problems`], for one object. The lasting ones come first.
    pub fn problems_of(&self, object: &ProblemObject) -> std::vec::IntoIter<&Problem> {
        let id = |index: usize| ProblemId { object: object.clone(), kind: ProblemKind::ALL[index] };
        let ids = id(0)..=id(ProblemKind::ALL.len() - 1);
        let lasting = self.found.range(ids.clone()).filter_map(|(_, observation)| observation.listed.as_ref());
        let pending = self.pending.range(ids).map(|(_, problem)| problem);
        Vec::from_iter(lasting.chain(pending.filter(|problem| !self.is_listed(&problem.id)))).into_iter()
    }

    /// Whether this evaluation has listed the problem as lasting.
    pub fn is_listed(&self, id: &ProblemId) -> bool {
        self.found.get(id).is_some_and(|observation| observation.listed.is_some())
    }

    /// Whether a silence names this problem's kind. Such a problem sends no alert, so it must not hide an outage.
    pub fn is_tolerated(&self, id: &ProblemId) -> bool {
        silences::names_kind_of(id, self.view, self.timers.now_ms)
    }

    /// Whether this evaluation has listed a lasting problem of the object, other than a tolerated one.
    pub fn has_lasting_problem(&self, object: &ProblemObject) -> bool {
        self.problems_of(object).any(|problem| self.is_listed(&problem.id) && !self.is_tolerated(&problem.id))
    }

    /// The start to report for a state that no object dates. Only a first evaluation needs the estimate, because later
    /// ones see the state appear.
    pub fn estimated_start(&self, estimate: Option<Time>) -> Option<Time> {
        if self.is_first { estimate } else { None }
    }

    /// Whether `seconds`, scaled, have passed since this time. If not, schedules another evaluation.
    pub fn has_passed(&mut self, since_ms: i64, seconds: i64) -> bool {
        seconds == 0 || self.is_due_or_requeue_ms(since_ms.saturating_add(self.time_scale.ms(seconds)))
    }

    /// Records a failure that may not be a problem yet, if its kind has the `early` flag. This does not change the
    /// problem list.
    pub fn report_early(&mut self, problem: &Problem) {
        if problem.id.kind.is_reported_early() {
            self.early_reports.insert(problem.id.clone(), problem.clone());
        }
    }

    /// As [`Evaluation::report`], for a state that has lasted long enough.
    pub fn list(&mut self, since: Option<Time>, mut problem: Problem) {
        let since_ms = self.since_ms(&problem.id, since).min(self.timers.now_ms);
        problem.since = Time::from_unix_ms(since_ms);
        let id = problem.id.clone();
        let listed = Some(problem);
        self.found.insert(id, Observation { since_ms, listed, has_begun: true, ..Observation::default() });
    }

    /// As [`Evaluation::report`], for a state that is not a problem yet.
    pub fn wait(&mut self, id: ProblemId, since: Option<Time>) {
        let is_dated = since.is_some_and(|time| !self.timers.is_ahead(time.unix_ms()))
            || self.before.get(&id).is_some_and(|earlier| earlier.delay == Delay::TooRecent);
        let delay = if is_dated { Delay::TooRecent } else { Delay::Undated };
        let observation = Observation { delay, ..self.unlisted(&id, self.since_ms(&id, since)) };
        let is_recovering = self.found.get(&id).is_some_and(|known| matches!(known.delay, Delay::RecoversUntil(_)));
        if !is_recovering && !self.is_listed(&id) {
            self.found.insert(id, observation);
        }
    }

    /// Records that another problem masks this one, so that it is unknown whether it is resolved.
    pub fn hide(&mut self, id: ProblemId) {
        self.set_aside(id, Delay::Hidden);
    }

    /// Records that a state has not reached its threshold since the API server started.
    pub fn postpone(&mut self, id: ProblemId) {
        self.set_aside(id, Delay::TooRecent);
    }

    /// Whether a state that another problem has hidden still has time to clear. If so, this records the state.
    pub fn may_recover(&mut self, id: &ProblemId) -> bool {
        let latest_ms = self.timers.now_ms + self.time_scale.ms(SETTLE_S);
        let until_ms = match self.before.get(id).filter(|earlier| !earlier.has_begun).map(|earlier| earlier.delay) {
            Some(Delay::Hidden) => latest_ms,
            Some(Delay::RecoversUntil(until_ms)) => until_ms.min(latest_ms),
            _ => return false,
        };
        let has_time = !self.is_due_or_requeue_ms(until_ms);
        if has_time {
            self.set_aside(id.clone(), Delay::RecoversUntil(until_ms));
        }

        has_time
    }

    fn set_aside(&mut self, id: ProblemId, delay: Delay) {
        // Time spent hidden does not count for a state that is not a problem yet.
        let observation = self.unlisted(&id, if self.has_begun(&id) { self.since_ms(&id, None) } else { i64::MAX });
        self.found.entry(id).or_insert(Observation { delay, ..observation });
    }

    /// Records a state that healthy clusters have too, but that may be a problem which another API server has listed.
    pub fn mark_uncertain(&mut self, id: ProblemId) {
        if self.is_warming_up && !self.has_begun(&id) {
            self.set_aside(id, Delay::TooRecent);
        }
    }

    fn unlisted(&self, id: &ProblemId, since_ms: i64) -> Observation {
        let now_ms = self.timers.now_ms;
        let unlisted_ms = self.before.get(id).and_then(|earlier| earlier.unlisted_ms).unwrap_or(now_ms).min(now_ms);
        let has_begun = self.has_begun(id);
        Observation { since_ms, has_begun, unlisted_ms: Some(unlisted_ms), ..Observation::default() }
    }

    /// Keeps problems open for a while after the rules stop reporting them, so that a flapping state is one problem.
    pub fn linger(&mut self) {
        for (id, earlier) in self.before.iter().filter(|(_, earlier)| earlier.has_begun) {
            let missed_ms = earlier.missed_ms.unwrap_or(i64::MAX).min(self.timers.now_ms);
            if !self.found.contains_key(id)
                && !self.is_due_or_requeue_ms(missed_ms + self.time_scale.ms(id.kind.lingers_s()))
            {
                let observation = Observation { missed_ms: Some(missed_ms), ..self.unlisted(id, earlier.since_ms) };
                self.found.insert(id.clone(), observation);
            }
        }
    }

    /// The time at which a problem is resolved unless its state comes back. `None` if it has not begun.
    pub fn lingers_until_ms(&self, id: &ProblemId) -> Option<i64> {
        let earlier = self.before.get(id).filter(|earlier| earlier.has_begun)?;
        Some(earlier.unlisted_ms.unwrap_or(self.timers.now_ms) + self.time_scale.ms(id.kind.lingers_s()))
    }

    /// Whether this problem was listed and is not resolved. A rule can use this for hysteresis.
    pub fn has_begun(&self, id: &ProblemId) -> bool {
        self.before.get(id).is_some_and(|earlier| earlier.has_begun)
    }

    /// When a state started. Once a problem is listed, its start time is fixed.
    pub fn since_ms(&self, id: &ProblemId, stored: Option<Time>) -> i64 {
        let now_ms = self.timers.now_ms;
        let stored_ms = stored.map(|time| time.unix_ms()).filter(|ms| !self.timers.is_ahead(*ms));
        let earlier_ms = self.before.get(id).map(|earlier| earlier.since_ms).filter(|ms| *ms <= now_ms);
        if self.has_begun(id) { earlier_ms.or(stored_ms) } else { stored_ms.or(earlier_ms) }.unwrap_or(now_ms)
    }

    /// Whether a state that began at `since_ms` has lasted for its kind's threshold. If not, schedules another
    /// evaluation.
    pub fn is_due(&mut self, kind: ProblemKind, since_ms: i64) -> bool {
        let settled_ms = self.timers.steady_since_ms + self.time_scale.ms(kind.lasts_s().min(SETTLE_S));
        if kind.lasts_s() == 0 {
            return true;
        }
        let has_lasted = self.is_due_or_requeue_ms(since_ms.saturating_add(self.time_scale.ms(kind.lasts_s())));
        let is_old = self.facts.is_mere_restart && !kind.may_come_from_restart() && self.was_due(kind, since_ms);
        let is_due = has_lasted && (is_old || self.is_due_or_requeue_ms(settled_ms));
        self.holds_back |= has_lasted && !is_due;
        is_due
    }

    /// Whether a state had lasted for its kind's threshold when the API server started.
    pub fn was_due(&self, kind: ProblemKind, since_ms: i64) -> bool {
        since_ms.saturating_add(self.time_scale.ms(kind.lasts_s())) <= self.timers.steady_since_ms
    }

    /// Whether this time has come. If not, this schedules another evaluation at that time.
    pub fn is_due_or_requeue(&mut self, time: Time) -> bool {
        self.is_due_or_requeue_ms(time.unix_ms())
    }

    /// As [`Evaluation::is_due_or_requeue`], in milliseconds since 1970.
    pub fn is_due_or_requeue_ms(&mut self, time_ms: i64) -> bool {
        if time_ms > self.timers.now_ms {
            self.next_ms = Some(self.next_ms.map_or(time_ms, |next_ms| next_ms.min(time_ms)));
        }
        time_ms <= self.timers.now_ms
    }
}
