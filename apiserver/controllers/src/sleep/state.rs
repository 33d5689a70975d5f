//! Decides the next state of a workload from the reports of its pods.

use std::net::Ipv4Addr;

use minipod_proto::{
    Kind, Resource,
    sleep::{AFTER, Depth, POD_CONDITION, Settings, Sleeping, State, WOKEN_BY},
    v1::{Pod, Time},
};

use super::{refusal::refusal, settings_of};
use crate::{Context, Plan, SharedObject, View, owner::Owner, owner::count, pods, policies};

/// The time from the removal of the endpoints to the deletion of the pods. All nodes hold new connections by then, and
/// a pod that has still got one has reported it. The stored time is rounded down, so at least 2 s remain.
const FALLING_ASLEEP_S: i64 = 3;
/// The other objects of a new workload's manifest, such as its Service, come within this time. No refusal comes before.
const MANIFEST_S: i64 = 5;
const ROLLING_OUT: &str = "it stays awake until its rollout is done";
/// Follows the name of the client in the message of [`State::WakeFailed`].
const BUT: &str = ", but ";

/// The progress of a workload's rollout.
#[derive(Clone, Copy)]
pub(crate) struct Rollout {
    pub replicas: i64,
    /// Whether a part of the workload lacks the present template.
    pub is_outdated: bool,
    /// Whether all replicas have the present template, and are available.
    pub is_complete: bool,
}

/// The condition `Sleeping` that a workload should have. `owned` gives its pods.
pub(crate) fn next_condition(
    workload: &Owner,
    rollout: Rollout,
    owned: impl FnOnce() -> Vec<SharedObject>,
    context: &Context,
    plan: &mut Plan,
) -> Option<Sleeping> {
    let settings = settings_of(workload.meta())?;
    let owned = owned();
    let pods = pods::pods(&owned).map(|(_, pod)| pod).filter(|pod| pods::is_active(pod)).collect();
    let stored = Sleeping::of(workload.status()).map(|old| Sleeping { since: context.corrected(old.since), ..old });
    let facts = Facts { workload, settings, rollout, pods, stored: stored.as_ref(), context };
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
    Some(Sleeping { state, since: same.map_or(context.now, |stored| stored.since), message })
}

/// Whether the pods of a stopped workload may still be starting. They have the time of a wake for that.
pub(crate) fn is_waking(workload: &Owner, sleeping: &Sleeping, context: &Context, plan: &mut Plan) -> bool {
    let Some(settings) = settings_of(workload.meta()).filter(|it| it.depth == Depth::Stop) else { return false };
    let end = sleeping.since.plus_seconds(settings.wake_timeout_s.into());
    sleeping.state == State::Waking || (sleeping.state == State::Woken && !has_come(end, context, plan))
}

/// Asks for a plan at that time if it has not come.
fn has_come(time: Time, context: &Context, plan: &mut Plan) -> bool {
    if !context.is_past(time) {
        plan.wake_at(time);
    }
    context.is_past(time)
}

struct Facts<'a> {
    workload: &'a Owner,
    settings: Settings,
    rollout: Rollout,
    /// The pods that are neither deleted nor ended.
    pods: Vec<&'a Pod>,
    stored: Option<&'a Sleeping>,
    context: &'a Context<'a>,
}

impl Facts<'_> {
    /// The next state, with its message.
    fn next(&self, plan: &mut Plan) -> (State, String) {
        let state = self.stored.map(|stored| stored.state);
        let has_settled = !matches!(state, None | Some(State::RollingOut | State::Refused));
        if let Some(reason) = refusal(self.workload, self.settings.depth, self.context.view) {
            let created = self.workload.meta().creation_timestamp.unwrap_or_default();
            let is_final =
                self.context.is_ahead(created) || has_come(created.plus_seconds(MANIFEST_S), self.context, plan);
            return if is_final { (State::Refused, reason) } else { (State::RollingOut, ROLLING_OUT.to_owned()) };
        }
        if self.rollout.replicas == 0 {
            return (State::Awake, "it has 0 replicas, so no connection wakes it".to_owned());
        }
        match self.stored.filter(|_| has_settled && !self.rollout.is_outdated) {
            Some(stored) if self.settings.depth == Depth::Stop => self.next_with_stop(stored, plan),
            Some(_) if self.is_unused() => (State::Frozen, format!("{}, so its pods are frozen", self.unused_for())),
            Some(stored) => self.awake(stored),
            None if self.rollout.is_complete && !self.rollout.is_outdated => self.not_yet_asleep(),
            None => (State::RollingOut, ROLLING_OUT.to_owned()),
        }
    }

    fn next_with_stop(&self, stored: &Sleeping, plan: &mut Plan) -> (State, String) {
        let kept = || (stored.state, stored.message.clone());
        let mut has_lasted = |seconds: i64| has_come(stored.since.plus_seconds(seconds), self.context, plan);
        let timeout_s = self.settings.wake_timeout_s;
        let has_ready_pod = self.pods.iter().any(|pod| pods::is_ready(pod));
        match stored.state {
            State::Stopped => kept(),
            State::Waking if !has_ready_pod && has_lasted(i64::from(timeout_s) + 1) => {
                let failure =
                    format!("no pod was ready within {timeout_s} s, so connections are refused after that time");
                (State::WakeFailed, format!("{}{BUT}{failure}", stored.message))
            }
            State::Waking | State::WakeFailed if !has_ready_pod => kept(),
            State::Waking | State::WakeFailed => self.awake(stored),
            _ if !self.is_unused() => self.awake(stored),
            State::FallingAsleep if has_lasted(FALLING_ASLEEP_S) => {
                (State::Stopped, format!("{}, so its pods are stopped", self.unused_for()))
            }
            // The connection that has woken it may not have reached a pod yet.
            State::Woken if !has_lasted(i64::from(self.settings.after_s) + 1) => kept(),
            _ => (State::FallingAsleep, self.unused_for()),
        }
    }

    fn is_unused(&self) -> bool {
        let rests = |pod: &&Pod| pods::is_ready(pod) && self.settings.depth.is_reached_by(pod);
        count(&self.pods) == self.rollout.replicas && self.pods.iter().all(rests)
    }

    fn awake(&self, stored: &Sleeping) -> (State, String) {
        let woken_by = match stored.state {
            State::Frozen | State::FallingAsleep => self.last_waker(),
            State::Waking | State::WakeFailed | State::Woken => stored.message.split(BUT).next().map(str::to_owned),
            _ => None,
        };
        woken_by.map_or_else(|| self.not_yet_asleep(), |message| (State::Woken, message))
    }

    /// The message of the pod that was woken last, with a name in place of an address if there is one.
    fn last_waker(&self) -> Option<String> {
        let conditions = self.pods.iter().filter_map(|pod| pod.condition(POD_CONDITION));
        let woken =
            conditions.filter_map(|it| Some((it.last_transition_time?.unix_ms(), it.message.strip_prefix(WOKEN_BY)?)));
        let (_, waker) = woken.max()?;
        let named =
            waker.parse().ok().and_then(|address| name_of(address, &self.workload.meta().namespace, self.context.view));
        Some(format!("{WOKEN_BY}{}", named.as_deref().unwrap_or(waker)))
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

/// The gateway or the pod with this address. The readers of a workload must not learn the pods of other namespaces.
fn name_of(address: Ipv4Addr, namespace: &str, view: &dyn View) -> Option<String> {
    let neighbours = view.list(Kind::Pod, namespace);
    if let Some((_, pod)) = pods::pods(&neighbours).find(|(_, pod)| policies::address_of(pod) == Some(address)) {
        return Some(format!("the pod {}", pod.name()));
    }
    let nodes = view.list(Kind::Node, "");
    let node =
        nodes.iter().filter_map(|it| it.as_node()).find(|it| policies::address_of_gateway(it) == Some(address))?;
    Some(format!("the gateway of {}", node.name()))
}
