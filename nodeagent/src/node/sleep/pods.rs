//! The state machine that decides when a pod is idle, so that it can sleep (be frozen or scaled to zero), and when it
//! wakes.
//!
//! A pod that seems unused first enters `Confirming`, in which its new connections pass through the agent's packet
//! queue. It becomes idle only if a second check still finds it unused. So each connection is either seen by that check
//! or wakes the pod.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use minipod_proto::sleep::Depth;
use tokio::sync::watch;

use super::ignored::{self, Groups, PodIgnoreList};
use crate::clock::wall_ms;
use crate::freezer::FrozenPods;
use crate::net::sleep::{PodActivity, WatchedPods};

/// How long a pod may finish its responses on ignored connections (those that do not count as activity) before it is
/// frozen. It gets no new requests.
const DRAIN_PERIOD: Duration = Duration::from_secs(3);

/// The sleep settings of a pod that is ready and has nothing else to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SleepConfig {
    /// The pod's address.
    pub address: Ipv4Addr,
    /// The idle timeout.
    pub after: Duration,
    /// The sleep mode: whether the idle pod is frozen or stopped.
    pub depth: Depth,
    /// The traffic that does not count as activity.
    pub ignored: Option<PodIgnoreList>,
}

/// A pod's idle state and its transition time, for the pod's condition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IdleStatus {
    /// The state.
    pub state: IdleState,
    /// In milliseconds since the Unix epoch.
    pub since_wall_ms: u64,
}

/// Whether a pod is idle.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum IdleState {
    /// It has not been idle yet.
    #[default]
    Awake,
    /// Nobody uses it.
    Idle(Depth),
    /// The string says who woke it.
    Woken(String),
    /// The string says why the node cannot put it to sleep.
    Failed(String),
}

#[derive(Debug)]
enum Phase {
    /// Holds the time of the next check.
    Awake(Instant),
    Confirming,
    /// Unused, but may finish its responses until this time. See `DRAIN_PERIOD`.
    Draining(Instant),
    Idle(Option<FrozenPods>),
}

#[derive(Debug)]
struct TrackedPod {
    config: SleepConfig,
    added: Instant,
    phase: Phase,
    status: watch::Sender<IdleStatus>,
}

impl TrackedPod {
    fn publish(&self, state: IdleState) {
        if self.status.borrow().state != state {
            self.status.send_replace(IdleStatus { state, since_wall_ms: wall_ms() });
        }
    }

    /// Restarts the pod's idle timeout. Returns its freeze guard, which the caller drops.
    fn restart(&mut self, now: Instant) -> Option<FrozenPods> {
        match std::mem::replace(&mut self.phase, Phase::Awake(now + self.config.after)) {
            Phase::Idle(frozen) => frozen,
            _ => None,
        }
    }

    fn wake(&mut self, waker: &str, now: Instant) -> Option<FrozenPods> {
        if matches!(self.phase, Phase::Idle(_)) {
            self.publish(IdleState::Woken(waker.to_owned()));
        }
        self.restart(now)
    }
}

/// Tracks the pods that can sleep. The maps are keyed by pod uid.
#[derive(Debug, Default)]
pub struct IdleTracker {
    pods: BTreeMap<String, TrackedPod>,
    /// The users' requests that are in progress in each pod, such as `exec`.
    active_requests: BTreeMap<String, Vec<String>>,
    groups: Groups,
}

impl IdleTracker {
    /// Adds a pod and starts its idle timeout.
    pub fn add(&mut self, uid: &str, config: SleepConfig, now: Instant) -> watch::Receiver<IdleStatus> {
        let (status, receiver) = watch::channel(IdleStatus::default());
        self.pods
            .insert(uid.to_owned(), TrackedPod { phase: Phase::Awake(now + config.after), config, added: now, status });
        receiver
    }

    pub fn remove(&mut self, uid: &str, now: Instant) -> Option<FrozenPods> {
        self.pods.remove(uid)?.restart(now)
    }

    pub fn is_empty(&self) -> bool {
        self.pods.is_empty()
    }

    /// Sets the named address groups of ignored clients. Returns whether they changed.
    pub fn set_groups(&mut self, groups: Groups) -> bool {
        std::mem::replace(&mut self.groups, groups) != self.groups
    }

    /// A pod's address, and how far back from `now` traffic counts as keeping it awake.
    pub fn activity_window(&self, uid: &str, now: Instant) -> Option<(Ipv4Addr, Duration)> {
        self.pods.get(uid).map(|pod| (pod.config.address, pod.config.after.min(now - pod.added)))
    }

    /// The kinds of users' requests that are in progress in a pod.
    pub fn request_kinds(&self, uid: &str) -> Vec<String> {
        self.active_requests.get(uid).into_iter().flatten().cloned().collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Wakes the pod with this address. `None` if it was awake.
    pub fn wake_address(&mut self, address: Ipv4Addr, from: Ipv4Addr, now: Instant) -> Option<Option<FrozenPods>> {
        let is_target = |pod: &&mut TrackedPod| pod.config.address == address && !matches!(pod.phase, Phase::Awake(_));
        Some(self.pods.values_mut().find(is_target)?.wake(&from.to_string(), now))
    }

    /// Wakes all pods. `problem` says why they cannot sleep.
    pub fn wake_all(&mut self, problem: Option<&str>, now: Instant) -> Vec<FrozenPods> {
        let wake = |pod: &mut TrackedPod| {
            match problem {
                Some(problem) => pod.publish(IdleState::Failed(problem.to_owned())),
                None if matches!(pod.phase, Phase::Idle(_)) => pod.publish(IdleState::Awake),
                None => {}
            }
            pod.restart(now)
        };
        self.pods.values_mut().filter_map(wake).collect()
    }

    pub fn begin_request(&mut self, uid: &str, request_kind: &str, now: Instant) -> Option<FrozenPods> {
        self.active_requests.entry(uid.to_owned()).or_default().push(request_kind.to_owned());
        self.pods.get_mut(uid)?.wake(request_kind, now)
    }

    pub fn end_request(&mut self, uid: &str, request_kind: &str, now: Instant) {
        if let Some(kinds) = self.active_requests.get_mut(uid)
            && let Some(position) = kinds.iter().position(|it| it == request_kind)
        {
            kinds.swap_remove(position);
        }
        self.active_requests.retain(|_, kinds| !kinds.is_empty());
        if let Some(pod) = self.pods.get_mut(uid) {
            pod.restart(now);
        }
    }

    /// The desired contents of the nftables sets.
    pub fn watched(&self) -> WatchedPods {
        let ignoring = self.pods.values().filter_map(|pod| Some((pod.config.address, pod.config.ignored.as_ref()?)));
        let mut watched = WatchedPods { ignored: ignored::resolve(ignoring, &self.groups), ..WatchedPods::default() };
        for TrackedPod { config, phase, .. } in self.pods.values() {
            let is_idle = !matches!(phase, Phase::Awake(_));
            watched.all.insert(config.address);
            watched.idle.extend(is_idle.then_some(config.address));
            watched.frozen.extend((is_idle && config.depth == Depth::Freeze).then_some(config.address));
        }
        watched
    }

    /// The time at which the next pod may have become unused.
    pub fn next_check(&self) -> Option<Instant> {
        let time = |pod: &TrackedPod| match pod.phase {
            Phase::Awake(at) | Phase::Draining(at) => Some(at),
            Phase::Confirming | Phase::Idle(_) => None,
        };
        self.pods.values().filter_map(time).min()
    }

    /// The pods that are due for a check, each with its idle timeout.
    pub fn due(&self, now: Instant) -> BTreeMap<Ipv4Addr, Duration> {
        self.pods
            .values()
            .filter(|pod| is_due(&pod.phase, now))
            .map(|pod| (pod.config.address, pod.config.after))
            .collect()
    }

    /// Processes the results of a check that started at `now`. Returns the pods that are confirmed to be unused.
    pub fn evaluate(&mut self, checks: &BTreeMap<Ipv4Addr, PodActivity>, now: Instant) -> Vec<(String, Depth)> {
        let mut confirmed = Vec::new();
        for (uid, pod) in self.pods.iter_mut().filter(|(_, pod)| is_due(&pod.phase, now)) {
            let Some(check) = checks.get(&pod.config.address) else { continue };
            let left = if self.active_requests.contains_key(uid) {
                pod.config.after
            } else {
                pod.config.after.saturating_sub(check.unused)
            };
            match pod.phase {
                _ if !left.is_zero() => pod.phase = Phase::Awake(now + left),
                Phase::Confirming if check.has_ignored_connection && pod.config.depth == Depth::Freeze => {
                    pod.phase = Phase::Draining(now + DRAIN_PERIOD);
                }
                Phase::Confirming | Phase::Draining(_) => confirmed.push((uid.clone(), pod.config.depth)),
                _ => pod.phase = Phase::Confirming,
            }
        }

        confirmed
    }

    /// Marks a confirmed pod as idle. Returns the freeze guard if the pod was woken in the meantime.
    pub fn mark_idle(
        &mut self,
        uid: &str,
        frozen: Result<Option<FrozenPods>, String>,
        now: Instant,
    ) -> Option<FrozenPods> {
        let Some(pod) =
            self.pods.get_mut(uid).filter(|pod| matches!(pod.phase, Phase::Confirming | Phase::Draining(_)))
        else {
            return frozen.ok().flatten();
        };

        match frozen {
            Ok(frozen) => {
                pod.phase = Phase::Idle(frozen);
                pod.publish(IdleState::Idle(pod.config.depth));
                None
            }
            Err(problem) => {
                pod.publish(IdleState::Failed(problem));
                pod.restart(now)
            }
        }
    }
}

fn is_due(phase: &Phase, now: Instant) -> bool {
    match phase {
        Phase::Awake(at) | Phase::Draining(at) => *at <= now,
        Phase::Confirming => true,
        Phase::Idle(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AFTER: Duration = Duration::from_secs(60);
    const POD: Ipv4Addr = Ipv4Addr::new(10, 42, 0, 5);
    const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 42, 0, 9);

    fn one_pod() -> (IdleTracker, watch::Receiver<IdleStatus>, Instant) {
        let mut tracker = IdleTracker::default();
        let start = Instant::now();
        let status =
            tracker.add("a", SleepConfig { address: POD, after: AFTER, depth: Depth::Stop, ignored: None }, start);
        (tracker, status, start + AFTER)
    }

    fn check(tracker: &mut IdleTracker, unused: Duration, now: Instant) -> usize {
        let check = PodActivity { unused, has_ignored_connection: true };
        let checks = tracker.due(now).into_keys().map(|address| (address, check)).collect();
        tracker.evaluate(&checks, now).len()
    }

    #[test]
    fn a_pod_is_idle_after_two_checks_and_a_packet_wakes_it() {
        let (mut tracker, status, now) = one_pod();
        assert_eq!(check(&mut tracker, AFTER / 4, now), 0);
        let now = now + AFTER * 3 / 4;
        assert_eq!((tracker.next_check(), tracker.watched().idle.len()), (Some(now), 0));
        assert_eq!((check(&mut tracker, AFTER, now), tracker.watched().idle.len()), (0, 1));
        assert_eq!(check(&mut tracker, AFTER, now), 1);

        tracker.mark_idle("a", Ok(None), now);
        assert_eq!((&status.borrow().state, tracker.next_check()), (&IdleState::Idle(Depth::Stop), None));
        assert!(tracker.wake_address(POD, CLIENT, now).is_some());
        assert_eq!(status.borrow().state, IdleState::Woken(CLIENT.to_string()));
        assert_eq!(tracker.next_check(), Some(now + AFTER));
    }

    #[test]
    fn an_ignored_connection_delays_the_freeze_only_for_its_last_response() {
        let mut tracker = IdleTracker::default();
        let start = Instant::now();
        let status =
            tracker.add("a", SleepConfig { address: POD, after: AFTER, depth: Depth::Freeze, ignored: None }, start);
        assert_eq!([(); 3].map(|()| check(&mut tracker, AFTER, start + AFTER)), [0; 3]);
        let end = start + AFTER + DRAIN_PERIOD;
        assert_eq!((tracker.next_check(), tracker.watched().frozen.len()), (Some(end), 1));
        assert_eq!(check(&mut tracker, AFTER, end), 1);
        tracker.mark_idle("a", Ok(None), end);
        assert_eq!(status.borrow().state, IdleState::Idle(Depth::Freeze));
    }

    #[test]
    fn activity_at_any_step_keeps_a_pod_awake() {
        let (mut tracker, status, now) = one_pod();
        check(&mut tracker, AFTER, now);
        assert_eq!((check(&mut tracker, Duration::ZERO, now), tracker.watched().idle.len()), (0, 0));

        let now = now + AFTER;
        assert_eq!([check(&mut tracker, AFTER, now), check(&mut tracker, AFTER, now)], [0, 1]);
        tracker.wake_address(POD, CLIENT, now);
        tracker.mark_idle("a", Ok(None), now);
        assert_eq!(status.borrow().state, IdleState::Awake);

        tracker.begin_request("a", "exec", now);
        let now = now + AFTER * 2;
        assert_eq!([check(&mut tracker, AFTER, now), check(&mut tracker, AFTER, now)], [0, 0]);
        assert_eq!(tracker.request_kinds("a"), ["exec"]);
        tracker.end_request("a", "exec", now);
        assert_eq!([check(&mut tracker, AFTER, now + AFTER), check(&mut tracker, AFTER, now + AFTER)], [0, 1]);
    }
}
