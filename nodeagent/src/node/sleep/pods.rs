//! The pods that can sleep, and the steps by which each comes to rest and wakes.
//!
//! A pod that seems unused first becomes *drowsy*: its new connections go through the queue. Only if it is still unused
//! after that does it rest. So each connection is either seen by the second look, or wakes the pod.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use minipod_proto::sleep::Depth;
use tokio::sync::watch;

use super::ignored::{self, Groups, Ignoring};
use crate::clock::wall_ms;
use crate::freezer::Frozen;
use crate::net::sleep::{PodActivity, WatchedPods};

/// The time in which a pod can finish its answers on ignored connections before it freezes. It gets no new requests.
const LAST_ANSWERS: Duration = Duration::from_secs(3);

/// The settings of a pod that is ready and has nothing else to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SleepConfig {
    /// The pod's address.
    pub address: Ipv4Addr,
    /// The time without use after which the pod rests.
    pub after: Duration,
    /// Whether it is frozen then.
    pub depth: Depth,
    /// The traffic that is no use of it.
    pub ignored: Option<Ignoring>,
}

/// The state of a pod for its condition, with the time at which that has begun.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rest {
    /// The state.
    pub state: RestState,
    /// In milliseconds since 1970.
    pub since_wall_ms: u64,
}

/// Whether a pod rests.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum RestState {
    /// It has not rested yet.
    #[default]
    Awake,
    /// Nobody uses it.
    Resting(Depth),
    /// The text names who has woken it.
    Woken(String),
    /// The text says why the node cannot let it rest.
    Failed(String),
}

#[derive(Debug)]
enum Phase {
    /// With the time of the next look.
    Awake(Instant),
    Drowsy,
    /// Drowsy, with the end of [`LAST_ANSWERS`].
    Finishing(Instant),
    Resting(Option<Frozen>),
}

#[derive(Debug)]
struct Sleeper {
    wish: SleepConfig,
    added: Instant,
    phase: Phase,
    rest: watch::Sender<Rest>,
}

impl Sleeper {
    fn publish(&self, state: RestState) {
        if self.rest.borrow().state != state {
            self.rest.send_replace(Rest { state, since_wall_ms: wall_ms() });
        }
    }

    /// Makes the pod awake for its whole time. Returns its freeze, which the caller ends.
    fn restart(&mut self, now: Instant) -> Option<Frozen> {
        match std::mem::replace(&mut self.phase, Phase::Awake(now + self.wish.after)) {
            Phase::Resting(frozen) => frozen,
            _ => None,
        }
    }

    fn wake(&mut self, waker: &str, now: Instant) -> Option<Frozen> {
        if matches!(self.phase, Phase::Resting(_)) {
            self.publish(RestState::Woken(waker.to_owned()));
        }
        self.restart(now)
    }
}

/// The pods that can sleep. The maps have their uids.
#[derive(Debug, Default)]
pub struct Sleepers {
    pods: BTreeMap<String, Sleeper>,
    /// The users' requests that are under way in each pod, such as `exec`.
    visits: BTreeMap<String, Vec<String>>,
    groups: Groups,
}

impl Sleepers {
    /// Adds a pod, whose time begins now.
    pub fn add(&mut self, uid: &str, wish: SleepConfig, now: Instant) -> watch::Receiver<Rest> {
        let (rest, receiver) = watch::channel(Rest::default());
        self.pods.insert(uid.to_owned(), Sleeper { phase: Phase::Awake(now + wish.after), wish, added: now, rest });
        receiver
    }

    pub fn remove(&mut self, uid: &str, now: Instant) -> Option<Frozen> {
        self.pods.remove(uid)?.restart(now)
    }

    pub fn is_empty(&self) -> bool {
        self.pods.is_empty()
    }

    /// Returns whether the groups have changed.
    pub fn set_groups(&mut self, groups: Groups) -> bool {
        std::mem::replace(&mut self.groups, groups) != self.groups
    }

    /// The address of a pod, and the time before `now` in which its clients keep it awake.
    pub fn watch_of(&self, uid: &str, now: Instant) -> Option<(Ipv4Addr, Duration)> {
        self.pods.get(uid).map(|pod| (pod.wish.address, pod.wish.after.min(now - pod.added)))
    }

    /// The kinds of users' requests that are under way in a pod.
    pub fn visitors(&self, uid: &str) -> Vec<String> {
        self.visits.get(uid).into_iter().flatten().cloned().collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Wakes the pod with this address. `None` if it was awake.
    pub fn wake_address(&mut self, address: Ipv4Addr, from: Ipv4Addr, now: Instant) -> Option<Option<Frozen>> {
        let is_meant = |pod: &&mut Sleeper| pod.wish.address == address && !matches!(pod.phase, Phase::Awake(_));
        Some(self.pods.values_mut().find(is_meant)?.wake(&from.to_string(), now))
    }

    /// Wakes all pods. `problem` says why they cannot rest.
    pub fn wake_all(&mut self, problem: Option<&str>, now: Instant) -> Vec<Frozen> {
        let wake = |pod: &mut Sleeper| {
            match problem {
                Some(problem) => pod.publish(RestState::Failed(problem.to_owned())),
                None if matches!(pod.phase, Phase::Resting(_)) => pod.publish(RestState::Awake),
                None => {}
            }
            pod.restart(now)
        };
        self.pods.values_mut().filter_map(wake).collect()
    }

    pub fn begin_visit(&mut self, uid: &str, visitor: &str, now: Instant) -> Option<Frozen> {
        self.visits.entry(uid.to_owned()).or_default().push(visitor.to_owned());
        self.pods.get_mut(uid)?.wake(visitor, now)
    }

    pub fn end_visit(&mut self, uid: &str, visitor: &str, now: Instant) {
        if let Some(visitors) = self.visits.get_mut(uid)
            && let Some(position) = visitors.iter().position(|it| it == visitor)
        {
            visitors.swap_remove(position);
        }
        self.visits.retain(|_, visitors| !visitors.is_empty());
        if let Some(pod) = self.pods.get_mut(uid) {
            pod.restart(now);
        }
    }

    /// The sets that the kernel should have.
    pub fn watched(&self) -> WatchedPods {
        let ignoring = self.pods.values().filter_map(|pod| Some((pod.wish.address, pod.wish.ignored.as_ref()?)));
        let mut watched = WatchedPods { ignored: ignored::resolve(ignoring, &self.groups), ..WatchedPods::default() };
        for Sleeper { wish, phase, .. } in self.pods.values() {
            let rests = !matches!(phase, Phase::Awake(_));
            watched.all.insert(wish.address);
            watched.resting.extend(rests.then_some(wish.address));
            watched.frozen.extend((rests && wish.depth == Depth::Freeze).then_some(wish.address));
        }
        watched
    }

    /// The time at which the next pod may have become unused.
    pub fn next_look(&self) -> Option<Instant> {
        let time = |pod: &Sleeper| match pod.phase {
            Phase::Awake(at) | Phase::Finishing(at) => Some(at),
            Phase::Drowsy | Phase::Resting(_) => None,
        };
        self.pods.values().filter_map(time).min()
    }

    /// The pods that need a look, each with its time.
    pub fn due(&self, now: Instant) -> BTreeMap<Ipv4Addr, Duration> {
        self.pods.values().filter(|pod| is_due(&pod.phase, now)).map(|pod| (pod.wish.address, pod.wish.after)).collect()
    }

    /// Takes the result of a look that has begun at `now`. Returns the drowsy pods that are still unused.
    pub fn judge(&mut self, looks: &BTreeMap<Ipv4Addr, PodActivity>, now: Instant) -> Vec<(String, Depth)> {
        let mut confirmed = Vec::new();
        for (uid, pod) in self.pods.iter_mut().filter(|(_, pod)| is_due(&pod.phase, now)) {
            let Some(look) = looks.get(&pod.wish.address) else { continue };
            let left =
                if self.visits.contains_key(uid) { pod.wish.after } else { pod.wish.after.saturating_sub(look.unused) };
            match pod.phase {
                _ if !left.is_zero() => pod.phase = Phase::Awake(now + left),
                Phase::Drowsy if look.has_ignored_connection && pod.wish.depth == Depth::Freeze => {
                    pod.phase = Phase::Finishing(now + LAST_ANSWERS);
                }
                Phase::Drowsy | Phase::Finishing(_) => confirmed.push((uid.clone(), pod.wish.depth)),
                _ => pod.phase = Phase::Drowsy,
            }
        }

        confirmed
    }

    /// Lets a drowsy pod rest. Returns the freeze if the pod was woken meanwhile.
    pub fn rest(&mut self, uid: &str, frozen: Result<Option<Frozen>, String>, now: Instant) -> Option<Frozen> {
        let Some(pod) = self.pods.get_mut(uid).filter(|pod| matches!(pod.phase, Phase::Drowsy | Phase::Finishing(_)))
        else {
            return frozen.ok().flatten();
        };

        match frozen {
            Ok(frozen) => {
                pod.phase = Phase::Resting(frozen);
                pod.publish(RestState::Resting(pod.wish.depth));
                None
            }
            Err(problem) => {
                pod.publish(RestState::Failed(problem));
                pod.restart(now)
            }
        }
    }
}

fn is_due(phase: &Phase, now: Instant) -> bool {
    match phase {
        Phase::Awake(at) | Phase::Finishing(at) => *at <= now,
        Phase::Drowsy => true,
        Phase::Resting(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AFTER: Duration = Duration::from_secs(60);
    const POD: Ipv4Addr = Ipv4Addr::new(10, 42, 0, 5);
    const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 42, 0, 9);

    fn one_pod() -> (Sleepers, watch::Receiver<Rest>, Instant) {
        let mut sleepers = Sleepers::default();
        let start = Instant::now();
        let rest =
            sleepers.add("a", SleepConfig { address: POD, after: AFTER, depth: Depth::Stop, ignored: None }, start);
        (sleepers, rest, start + AFTER)
    }

    fn look(sleepers: &mut Sleepers, unused: Duration, now: Instant) -> usize {
        let look = PodActivity { unused, has_ignored_connection: true };
        let looks = sleepers.due(now).into_keys().map(|address| (address, look)).collect();
        sleepers.judge(&looks, now).len()
    }

    #[test]
    fn a_pod_rests_after_two_looks_and_a_packet_wakes_it() {
        let (mut sleepers, rest, now) = one_pod();
        assert_eq!(look(&mut sleepers, AFTER / 4, now), 0);
        let now = now + AFTER * 3 / 4;
        assert_eq!((sleepers.next_look(), sleepers.watched().resting.len()), (Some(now), 0));
        assert_eq!((look(&mut sleepers, AFTER, now), sleepers.watched().resting.len()), (0, 1));
        assert_eq!(look(&mut sleepers, AFTER, now), 1);

        sleepers.rest("a", Ok(None), now);
        assert_eq!((&rest.borrow().state, sleepers.next_look()), (&RestState::Resting(Depth::Stop), None));
        assert!(sleepers.wake_address(POD, CLIENT, now).is_some());
        assert_eq!(rest.borrow().state, RestState::Woken(CLIENT.to_string()));
        assert_eq!(sleepers.next_look(), Some(now + AFTER));
    }

    #[test]
    fn an_ignored_connection_delays_the_freeze_only_for_its_last_answer() {
        let mut sleepers = Sleepers::default();
        let start = Instant::now();
        let rest =
            sleepers.add("a", SleepConfig { address: POD, after: AFTER, depth: Depth::Freeze, ignored: None }, start);
        assert_eq!([(); 3].map(|()| look(&mut sleepers, AFTER, start + AFTER)), [0; 3]);
        let end = start + AFTER + LAST_ANSWERS;
        assert_eq!((sleepers.next_look(), sleepers.watched().frozen.len()), (Some(end), 1));
        assert_eq!(look(&mut sleepers, AFTER, end), 1);
        sleepers.rest("a", Ok(None), end);
        assert_eq!(rest.borrow().state, RestState::Resting(Depth::Freeze));
    }

    #[test]
    fn use_at_any_step_keeps_a_pod_awake() {
        let (mut sleepers, rest, now) = one_pod();
        look(&mut sleepers, AFTER, now);
        assert_eq!((look(&mut sleepers, Duration::ZERO, now), sleepers.watched().resting.len()), (0, 0));

        let now = now + AFTER;
        assert_eq!([look(&mut sleepers, AFTER, now), look(&mut sleepers, AFTER, now)], [0, 1]);
        sleepers.wake_address(POD, CLIENT, now);
        sleepers.rest("a", Ok(None), now);
        assert_eq!(rest.borrow().state, RestState::Awake);

        sleepers.begin_visit("a", "exec", now);
        let now = now + AFTER * 2;
        assert_eq!([look(&mut sleepers, AFTER, now), look(&mut sleepers, AFTER, now)], [0, 0]);
        assert_eq!(sleepers.visitors("a"), ["exec"]);
        sleepers.end_visit("a", "exec", now);
        assert_eq!([look(&mut sleepers, AFTER, now + AFTER), look(&mut sleepers, AFTER, now + AFTER)], [0, 1]);
    }
}
