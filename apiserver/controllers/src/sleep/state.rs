//! Decides a workload's next sleep state from the activity that its pods report. An idle workload *sleeps* by being
//! paused (`Freeze`) or scaled to zero (`Stop`), depending on its sleep `depth`. A *hold* is a request to keep it awake
//! for some time.

use minipod_proto::{
    sleep::{AFTER, CannotWake, Depth, Hold, Obstacle, POD_CONDITION, Settings, Sleeping, State, WakeMessage},
    v1::Pod,
};

use super::{SleepStatus, name_of, refusal::refusal, settings_of};
use crate::{ControllerPlan, PlanContext, SharedObject, owner::StoredDocument, owner::count, pods};

/// The delay between removing the endpoints and deleting the pods. All nodes hold new connections by then, and a pod
/// that still received one has reported it. The stored time is rounded down, so at least 2 s remain.
const FALLING_ASLEEP_S: i64 = 3;
/// The other objects in a new workload's manifest, such as its Service, arrive within this time. Sleep is not refused
/// before then.
const CREATION_GRACE_S: i64 = 5;
/// The requeue interval for a workload that may not sleep. Changes to its pods and their policies trigger no reconcile
/// pass.
const REFUSED_REQUEUE_S: i64 = 60;
const ROLLING_OUT: &str = "it stays awake until its rollout is done";

/// The progress of a workload's rollout.
#[derive(Clone, Copy)]
pub(crate) struct Rollout {
    pub replicas: i64,
    /// Whether part of the workload lacks the current template.
    pub is_outdated: bool,
    /// Whether all replicas have the current template, and are available.
    pub is_complete: bool,
}

/// The conditions that a workload should have. `owned` supplies its pods.
pub(crate) fn next_status(
    workload: &StoredDocument,
    rollout: Rollout,
    owned: impl FnOnce() -> Vec<SharedObject>,
    context: &PlanContext,
    plan: &mut ControllerPlan,
) -> SleepStatus {
    let Some(settings) = settings_of(workload.meta()) else { return SleepStatus::default() };
    let owned = owned();
    let pods = pods::pods(&owned).map(|(_, pod)| pod).filter(|pod| pods::is_active(pod)).collect();
    let stored =
        Sleeping::of(workload.status_json()).map(|old| Sleeping { since: context.corrected(old.since), ..old });
    let was_down = stored.as_ref().is_some_and(|stored| stored.state.is_down());
    let hold = Hold::of(workload.status_json()).map(|old| Hold { since: context.corrected(old.since), ..old });
    let hold = hold.filter(|hold| was_down || !context.is_due_or_requeue(hold.until(), plan));
    let cannot_wake = CannotWake::of(workload.status_json()).filter(|_| settings.depth == Depth::Stop);
    let facts = SleepInputs { workload, settings, rollout, pods, stored: stored.as_ref(), hold, cannot_wake, context };
    let (state, message) = facts.next(plan);
    let same = stored.as_ref().filter(|stored| stored.state == state);

    if same.is_none_or(|stored| stored.message != message) {
        match state {
            State::Refused => plan.warning = Some(("SleepRefused", message.clone())),
            State::WakeFailed => plan.warning = Some(("WakeFailed", message.clone())),
            State::Frozen | State::Stopped => plan.events.push(("Sleeping", message.clone())),
            State::Woken => plan.events.push(("Woken", message.clone())),
            _ => {}
        }
    }

    let has_come_up = was_down && !state.is_down();
    SleepStatus {
        sleeping: Some(Sleeping { state, since: same.map_or(context.now, |stored| stored.since), message }),
        cannot_wake: facts.next_blocker(state).filter(|_| !has_come_up),
        // The pods' startup time does not count against a hold.
        hold: facts.hold.map(|old| if has_come_up { Hold { since: context.now, ..old } } else { old }),
    }
}

/// Whether the pods of a stopped workload may still be starting. They have until the wake timeout.
pub(crate) fn is_waking(
    workload: &StoredDocument,
    sleeping: &Sleeping,
    context: &PlanContext,
    plan: &mut ControllerPlan,
) -> bool {
    let Some(settings) = settings_of(workload.meta()).filter(|it| it.depth == Depth::Stop) else { return false };
    let end = sleeping.since.plus_seconds(settings.wake_timeout_s.into());
    sleeping.state == State::Waking || (sleeping.state == State::Woken && !context.is_due_or_requeue(end, plan))
}

struct SleepInputs<'a> {
    workload: &'a StoredDocument,
    settings: Settings,
    rollout: Rollout,
    /// The pods that are neither deleted nor terminated.
    pods: Vec<&'a Pod>,
    stored: Option<&'a Sleeping>,
    /// `None` also if the stored hold has expired.
    hold: Option<Hold>,
    cannot_wake: Option<CannotWake>,
    context: &'a PlanContext<'a>,
}

impl SleepInputs<'_> {
    /// The next state, with its message.
    fn next(&self, plan: &mut ControllerPlan) -> (State, String) {
        let state = self.stored.map(|stored| stored.state);
        let has_settled = !matches!(state, None | Some(State::RollingOut | State::Refused));

        // The pods matter only for the next scale-down, and waking must be fast.
        let present = if state.is_some_and(State::is_down) { &[][..] } else { &self.pods[..] };
        if let Some(reason) = refusal(self.workload, self.settings.depth, present, self.context.view) {
            plan.wake_at(self.context.now.plus_seconds(REFUSED_REQUEUE_S));
            let created = self.workload.meta().creation_timestamp.unwrap_or_default();
            let is_final = self.context.is_ahead(created)
                || self.context.is_due_or_requeue(created.plus_seconds(CREATION_GRACE_S), plan);
            return if is_final { (State::Refused, reason) } else { (State::RollingOut, ROLLING_OUT.to_owned()) };
        }

        if self.rollout.replicas == 0 {
            return (State::Awake, "it has 0 replicas, so no connection wakes it".to_owned());
        }

        match self.stored.filter(|_| has_settled && !self.rollout.is_outdated) {
            Some(stored) if self.settings.depth == Depth::Stop => self.next_with_stop(stored, plan),
            Some(stored) if self.is_unused() && (self.hold.is_none() || stored.state == State::Frozen) => {
                (State::Frozen, format!("{}, so its pods are frozen", self.unused_for()))
            }
            Some(stored) => self.awake(stored),
            None if self.rollout.is_complete && !self.rollout.is_outdated => self.not_yet_asleep(),
            None => (State::RollingOut, ROLLING_OUT.to_owned()),
        }
    }

    fn next_with_stop(&self, stored: &Sleeping, plan: &mut ControllerPlan) -> (State, String) {
        let kept = || (stored.state, stored.message.clone());
        let mut has_lasted = |seconds: i64| self.context.is_due_or_requeue(stored.since.plus_seconds(seconds), plan);
        let timeout_s = self.settings.wake_timeout_s;
        let has_ready_pod = self.pods.iter().any(|pod| pods::is_ready(pod));
        match stored.state {
            State::Stopped => kept(),
            State::Waking if !has_ready_pod && has_lasted(i64::from(timeout_s) + 1) => {
                let failure = format!("{}, so connections are refused after that time", self.no_ready_pod());
                let wake = WakeMessage::decode(&stored.message).unwrap_or(WakeMessage { by: &stored.message });
                (State::WakeFailed, wake.encode_failed(&failure))
            }
            State::Waking | State::WakeFailed if !has_ready_pod => kept(),
            State::Waking | State::WakeFailed => self.awake(stored),
            _ if !self.is_unused() || self.hold.is_some() || self.cannot_wake.is_some() => self.awake(stored),
            State::FallingAsleep if has_lasted(FALLING_ASLEEP_S) => {
                (State::Stopped, format!("{}, so its pods are stopped", self.unused_for()))
            }
            // The connection that woke the workload may not have reached a pod yet.
            State::Woken if !has_lasted(i64::from(self.settings.after_s) + 1) => kept(),
            _ => (State::FallingAsleep, self.unused_for()),
        }
    }

    /// Handles only a failed wake. `wake_check` sets and clears all other causes.
    fn next_blocker(&self, state: State) -> Option<CannotWake> {
        let failed =
            || CannotWake { cause: Obstacle::NoReadyPod, since: self.context.now, message: self.no_ready_pod() };
        match state {
            State::Refused | State::RollingOut => None,
            State::WakeFailed => Some(self.cannot_wake.clone().unwrap_or_else(failed)),
            _ => self.cannot_wake.clone().filter(|it| self.rollout.replicas > 0 && it.cause != Obstacle::NoReadyPod),
        }
    }

    fn no_ready_pod(&self) -> String {
        format!("no pod was ready within {} s", self.settings.wake_timeout_s)
    }

    fn is_unused(&self) -> bool {
        let rests = |pod: &&Pod| pods::is_ready(pod) && self.settings.depth.is_reached_by(pod);
        count(&self.pods) == self.rollout.replicas && self.pods.iter().all(rests)
    }

    fn awake(&self, stored: &Sleeping) -> (State, String) {
        let woken_by = match stored.state {
            State::Frozen | State::FallingAsleep => {
                self.hold.as_ref().map(|hold| WakeMessage { by: &hold.by }.encode()).or_else(|| self.last_waker())
            }
            State::Waking | State::Woken => Some(stored.message.clone()),
            State::WakeFailed => WakeMessage::decode_failed(&stored.message).map(WakeMessage::encode),
            _ => None,
        };
        woken_by.map_or_else(|| self.not_yet_asleep(), |message| (State::Woken, message))
    }

    /// The message of the pod that was woken last, with a name in place of an address if there is one.
    fn last_waker(&self) -> Option<String> {
        let conditions = self.pods.iter().filter_map(|pod| pod.condition(POD_CONDITION));
        let woken = conditions.filter_map(|condition| {
            Some((condition.last_transition_time?.unix_ms(), WakeMessage::decode(&condition.message)?.by))
        });
        let (_, waker) = woken.max()?;
        let named =
            waker.parse().ok().and_then(|address| name_of(address, &self.workload.meta().namespace, self.context.view));
        Some(WakeMessage { by: named.as_deref().unwrap_or(waker) }.encode())
    }

    fn not_yet_asleep(&self) -> (State, String) {
        (State::Awake, format!("it sleeps after {} without use", self.after()))
    }

    fn unused_for(&self) -> String {
        format!("nobody has used it for {}", self.after())
    }

    fn after(&self) -> &str {
        self.workload.meta().annotations.get(AFTER).map_or("", String::as_str)
    }
}
