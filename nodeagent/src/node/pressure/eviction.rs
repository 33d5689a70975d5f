//! Decides what a node does when memory, disk or process ids run short. The functions make no system calls. Their input
//! is the thresholds, the measured values and the pods. Their output is the node's conditions and at most one pod to
//! evict.
//!
//! A "signal" is a measured free amount, such as `memory.available`. A threshold, such as `memory.available<100Mi`, is
//! "crossed" while less than that is free.
//!
//! As with the kubelet, a crossed threshold sets a condition, such as MemoryPressure, which persists for a while after
//! the shortage. A hard threshold evicts a pod immediately. A soft threshold first has to stay crossed for its grace
//! period. Pods that use more than they requested are evicted first, then those with a lower priority, then those that
//! exceed their request by the most. Only one pod is evicted at a time, because the effect can be measured only after
//! the pod has terminated.
//!
//! Unlike the kubelet, the node evicts a pod only if that is needed and enough to end the shortage, alone or with other
//! pods. And it gives the pod a grace period if the resource will last that long.

use std::collections::BTreeMap;

use minipod_proto::quantity::Quantity;

use super::thresholds::{Signal, Threshold};
use crate::manifest::CRITICAL_PRIORITY;
use crate::manifest::Uid;
use crate::node::capacity::Supply;

/// The reason in the status of a pod that the node has evicted or refuses because a resource is short.
pub const EVICTED: &str = "Evicted";

/// A shortage is acute when less than its threshold divided by this is free.
const ACUTE_DIVISOR: u64 = 5;
/// Evictions for the disk must free at least its threshold divided by this. Otherwise a claim that slowly fills the
/// disk would cost one small pod after another at the moment when it crosses the threshold.
const MIN_DISK_GAIN_DIVISOR: u64 = 10;
/// Even a pod that writes nothing has some files, and the pod that replaces it would have them too.
const NEGLIGIBLE_DISK_BYTES: u64 = 1 << 20;
const NEGLIGIBLE_INODES: u64 = 100;

/// The measured value of each signal.
pub type Signals = BTreeMap<Signal, Supply>;

/// The used and the requested amount of a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ResourceUsage {
    /// The measured amount.
    pub used: u64,
    /// The requested amount; 0 without a request.
    pub requested: u64,
}

/// A pod's resource usage, and the other inputs to its eviction ranking.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PodUsage {
    /// `namespace/name`. It breaks ties between pods that are otherwise equal.
    pub name: String,
    /// `spec.priority`.
    pub priority: i32,
    /// `terminationGracePeriodSeconds`, in milliseconds.
    pub grace_ms: u64,
    /// Memory, in bytes.
    pub memory: ResourceUsage,
    /// Disk space of writable layers, logs and emptyDirs, in bytes.
    pub disk: ResourceUsage,
    /// The part of the disk space that an eviction frees.
    pub freed_disk_bytes: u64,
    /// Number of files, without logs.
    pub inodes: u64,
    /// Number of processes and threads.
    pub tasks: u64,
    /// The name, memory usage and disk usage of each container.
    pub containers: Vec<(String, ResourceUsage, ResourceUsage)>,
}

impl PodUsage {
    /// The pod's usage of the resource that a signal measures.
    #[must_use]
    pub fn of(&self, signal: Signal) -> ResourceUsage {
        match signal {
            Signal::MemoryAvailable => self.memory,
            Signal::NodefsAvailable | Signal::ImagefsAvailable => self.disk,
            Signal::NodefsInodesFree | Signal::ImagefsInodesFree => ResourceUsage { used: self.inodes, requested: 0 },
            Signal::PidAvailable => ResourceUsage { used: self.tasks, requested: 0 },
        }
    }

    /// How much the pod's eviction adds to a signal for good.
    fn gain(&self, signal: Signal) -> u64 {
        let (freed, negligible) = match signal {
            Signal::NodefsAvailable | Signal::ImagefsAvailable => (self.freed_disk_bytes, NEGLIGIBLE_DISK_BYTES),
            Signal::NodefsInodesFree | Signal::ImagefsInodesFree => (self.inodes, NEGLIGIBLE_INODES),
            Signal::MemoryAvailable | Signal::PidAvailable => (self.of(signal).used, 0),
        };

        if freed > negligible { freed } else { 0 }
    }
}

/// The state that [`observe`] keeps from one measurement to the next.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ThresholdHistory {
    /// Since when each threshold has been continuously crossed, by its index in [`Rules::thresholds`].
    crossed_since_ms: BTreeMap<usize, u64>,
    /// When any of each resource's thresholds was last crossed.
    last_crossed_ms: BTreeMap<Resource, u64>,
    /// The latest measurement and its time.
    latest: (Signals, u64),
    /// How long each signal that has fallen since the measurement before will last at that rate.
    time_left_ms: BTreeMap<Signal, u64>,
}

impl ThresholdHistory {
    /// The longest grace period during which a pod is unlikely to exhaust a signal: half of the time that it will last.
    #[must_use]
    pub fn safe_grace_ms(&self, signal: Signal) -> u64 {
        self.time_left_ms.get(&signal).map_or(u64::MAX, |time_left_ms| time_left_ms / 2)
    }

    fn record_trends(&mut self, values: &Signals, now_ms: u64) {
        let (before, before_ms) = std::mem::replace(&mut self.latest, (values.clone(), now_ms));

        self.time_left_ms.clear();
        for (signal, value) in values {
            let loss = before.get(signal).map_or(0, |before| before.available.saturating_sub(value.available));
            if let Some(time_left_ms) = value.available.saturating_mul(now_ms - before_ms).checked_div(loss) {
                self.time_left_ms.insert(*signal, time_left_ms);
            }
        }
    }
}

/// A resource that the node can run short of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// Memory.
    Memory,
    /// The disk's bytes or inodes.
    Disk,
    /// Process ids.
    Pids,
}

impl Resource {
    /// The resource that a signal measures.
    #[must_use]
    pub fn of(signal: Signal) -> Self {
        match signal {
            Signal::MemoryAvailable => Self::Memory,
            Signal::PidAvailable => Self::Pids,
            _ => Self::Disk,
        }
    }
}

/// The node's pressure conditions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PressureConditions {
    /// MemoryPressure.
    pub memory: bool,
    /// DiskPressure.
    pub disk: bool,
    /// PIDPressure.
    pub pids: bool,
}

impl PressureConditions {
    /// The names of the conditions that are set.
    #[must_use]
    pub fn names(self) -> Vec<&'static str> {
        let all = [(self.memory, "MemoryPressure"), (self.disk, "DiskPressure"), (self.pids, "PIDPressure")];
        all.into_iter().filter(|(is_set, _)| *is_set).map(|(_, name)| name).collect()
    }
}

/// A pod to evict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Eviction {
    /// The pod.
    pub uid: Uid,
    /// The text for `status.message`.
    pub message: String,
    /// Grace period for its containers.
    pub grace_ms: u64,
}

/// How long the agent waits for an evicted pod to terminate, after its grace period (the kubelet's podCleanupTimeout).
const CLEANUP_TIMEOUT_MS: u64 = 30_000;

/// Evicted pods that have not terminated yet. Their resources will become free soon, so the agent evicts no other pod
/// until they have terminated.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PendingEvictions {
    /// The time at which the agent stops waiting for a pod, by pod.
    until_ms: BTreeMap<Uid, u64>,
}

impl PendingEvictions {
    /// Records that a pod is being evicted.
    pub fn record(&mut self, eviction: &Eviction, now_ms: u64) {
        let until_ms = now_ms.saturating_add(eviction.grace_ms).saturating_add(CLEANUP_TIMEOUT_MS);
        self.until_ms.insert(eviction.uid.clone(), until_ms);
    }

    /// Forgets the evicted pods that have freed their resources, according to `uses_resources`, and those whose time
    /// limit has passed. Returns whether any evicted pod remains to wait for.
    pub fn is_awaited(&mut self, now_ms: u64, uses_resources: impl Fn(&Uid) -> bool) -> bool {
        self.until_ms.retain(|uid, until_ms| now_ms < *until_ms && uses_resources(uid));
        !self.until_ms.is_empty()
    }
}

/// The configured rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rules {
    /// Hard and soft thresholds.
    pub thresholds: Vec<Threshold>,
    /// How long a condition persists after the last measurement at which one of its thresholds was crossed.
    pub transition_ms: u64,
    /// The longest grace period of an evicted pod.
    pub max_pod_grace_ms: u64,
}

/// A threshold below which its signal has fallen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CrossedThreshold {
    threshold: Threshold,
    value: Supply,
    /// Whether the node has to act. A soft threshold first waits for its grace period.
    pub is_due: bool,
    /// See [`ThresholdHistory::safe_grace_ms`].
    safe_grace_ms: u64,
}

impl CrossedThreshold {
    /// The signal of the threshold.
    #[must_use]
    pub fn signal(&self) -> Signal {
        self.threshold.signal
    }

    /// The measured value of the signal.
    #[must_use]
    pub fn supply(&self) -> Supply {
        self.value
    }

    /// The amount that should be free.
    #[must_use]
    pub fn threshold_amount(&self) -> u64 {
        self.threshold.amount.of(self.value.capacity)
    }

    fn is_acute(&self) -> bool {
        self.value.available < self.threshold_amount() / ACUTE_DIVISOR
    }
}

/// The measured value of a threshold's signal, if the threshold is crossed.
fn value_below(threshold: &Threshold, values: &Signals) -> Option<Supply> {
    values.get(&threshold.signal).copied().filter(|value| threshold.is_crossed(*value))
}

/// Whether a disk threshold is crossed, even a soft one that is still in its grace period.
#[must_use]
pub fn is_disk_low(rules: &Rules, values: &Signals) -> bool {
    rules.thresholds.iter().any(|threshold| threshold.signal.is_disk() && value_below(threshold, values).is_some())
}

/// Evaluates the measured values. Returns the node's conditions, and one crossed threshold for each signal that has
/// any, the most urgent first.
pub fn observe(
    rules: &Rules,
    history: &mut ThresholdHistory,
    values: &Signals,
    now_ms: u64,
) -> (PressureConditions, Vec<CrossedThreshold>) {
    history.record_trends(values, now_ms);

    let mut crossed: Vec<CrossedThreshold> = Vec::new();
    for (index, threshold) in rules.thresholds.iter().enumerate() {
        let Some(value) = value_below(threshold, values) else {
            history.crossed_since_ms.remove(&index);
            continue;
        };

        let since_ms = *history.crossed_since_ms.entry(index).or_insert(now_ms);
        history.last_crossed_ms.insert(Resource::of(threshold.signal), now_ms);
        crossed.push(CrossedThreshold {
            threshold: *threshold,
            value,
            is_due: now_ms - since_ms >= threshold.grace_ms.unwrap_or(0),
            safe_grace_ms: history.safe_grace_ms(threshold.signal),
        });
    }

    let last = |shortage| history.last_crossed_ms.get(&shortage);
    let is_set = |shortage| last(shortage).is_some_and(|at_ms| now_ms - at_ms < rules.transition_ms.max(1));
    let conditions = PressureConditions {
        memory: is_set(Resource::Memory),
        disk: is_set(Resource::Disk),
        pids: is_set(Resource::Pids),
    };

    // Memory comes first. For the same signal the hard threshold comes before the soft one.
    crossed.sort_by_key(|crossed| (crossed.signal(), crossed.threshold.grace_ms.is_some()));
    crossed.dedup_by_key(|crossed| crossed.signal());
    (conditions, crossed)
}

/// The next pod to evict for a crossed threshold. `None` if no evictions can end the shortage.
#[must_use]
pub fn choose(rules: &Rules, crossed: &CrossedThreshold, pods: &BTreeMap<Uid, PodUsage>) -> Option<Eviction> {
    let signal = crossed.signal();

    let mut ranked: Vec<(&Uid, &PodUsage)> = pods.iter().filter(|(_, pod)| pod.priority < CRITICAL_PRIORITY).collect();
    ranked.sort_by_key(|(_, pod)| {
        let ResourceUsage { used, requested } = pod.of(signal);
        // `false` sorts first, so pods above their request are evicted first. Pods cannot request inodes or process
        // ids, so for these only the priority and the usage decide.
        let is_within_request = used <= requested && !matches!(signal.resource(), "inodes" | "pids");
        (is_within_request, pod.priority, std::cmp::Reverse(i128::from(used) - i128::from(requested)), &pod.name)
    });

    let gains: Vec<u64> = ranked.iter().map(|(_, pod)| pod.gain(signal)).collect();
    let (uid, pod) = ranked[first_victim(crossed, &gains)?];

    let safe_grace_ms = if crossed.is_acute() { 0 } else { crossed.safe_grace_ms };
    let grace_ms = pod.grace_ms.min(rules.max_pod_grace_ms).min(safe_grace_ms);
    Some(Eviction { uid: uid.clone(), message: message(crossed, pod), grace_ms })
}

/// The index of the pod to evict, given what the eviction of each ranked pod gains.
fn first_victim(crossed: &CrossedThreshold, gains: &[u64]) -> Option<usize> {
    let threshold = crossed.threshold_amount();
    let is_disk = crossed.signal().is_disk();
    let min_gain = if is_disk { threshold / MIN_DISK_GAIN_DIVISOR } else { 0 };
    let needed = (threshold - crossed.value.available).max(min_gain);

    // Spares pods for as long as the others gain enough, beginning with the pod that is ranked last.
    if let Some(mut surplus) = gains.iter().sum::<u64>().checked_sub(needed) {
        let mut first = None;
        for (index, gain) in gains.iter().enumerate().rev() {
            match surplus.checked_sub(*gain) {
                Some(left) => surplus = left,
                None => first = Some(index),
            }
        }

        return first;
    }

    // A disk that was low for other reasons stays low. But a pod must not fill the rest of it.
    if is_disk && crossed.is_acute() {
        return gains.iter().position(|gain| *gain >= threshold / ACUTE_DIVISOR);
    }

    None
}

/// The eviction message. It uses the kubelet's wording, because people search for it.
fn message(crossed: &CrossedThreshold, pod: &PodUsage) -> String {
    let resource = crossed.signal().resource();
    let text = |amount: u64| match resource {
        "inodes" | "pids" => amount.to_string(),
        _ => Quantity::from_size(amount).to_string(),
    };
    let limit = text(crossed.threshold_amount());
    let left = text(crossed.value.available);
    let mut message =
        format!("The node was low on resource: {resource}. Threshold quantity: {limit}, available: {left}. ");

    for (name, memory, disk) in &pod.containers {
        let ResourceUsage { used, requested } = match resource {
            "memory" => *memory,
            "ephemeral-storage" => *disk,
            _ => continue,
        };

        if used > requested {
            let used = text(used);
            let requested = text(requested);
            message.push_str(&format!(
                "Container {name} was using {used}, request is {requested}, has larger consumption of {resource}. "
            ));
        }
    }

    message
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::thresholds::{Amount, EvictionLimits, GracePeriods, thresholds};
    use super::*;

    fn rules(hard: &str, soft: &str, graces: &str) -> Rules {
        let (hard, soft): (EvictionLimits, EvictionLimits) = (hard.parse().expect("hard"), soft.parse().expect("soft"));
        let graces: GracePeriods = graces.parse().expect("graces");
        let thresholds = thresholds(&hard, &soft, &graces).expect("complete");
        Rules { thresholds, transition_ms: 300_000, max_pod_grace_ms: 20_000 }
    }

    fn values(memory: u64, disk: u64) -> Signals {
        let of = |available| Supply { available, capacity: 1000 };
        [(Signal::MemoryAvailable, of(memory)), (Signal::NodefsAvailable, of(disk))].into()
    }

    #[test]
    fn pressure_conditions_persist_and_soft_thresholds_wait_for_their_grace_period() {
        let rules = rules("memory.available<100,nodefs.available<10%", "memory.available<300", "memory.available=60s");
        let mut history = ThresholdHistory::default();

        // Each row has the time in seconds, the free memory and the free disk space. The expected results follow:
        // MemoryPressure, DiskPressure, and the threshold to act on.
        for (at_s, free, disk, memory_pressure, disk_pressure, acts) in [
            (0, 500, 500, false, false, None),
            // The soft threshold is crossed. The condition is set at once, but pods are evicted only after the grace
            // period.
            (10, 299, 500, true, false, None),
            (60, 299, 500, true, false, None),
            // An interruption restarts the grace period.
            (65, 300, 500, true, false, None),
            (70, 250, 500, true, false, None),
            (130, 250, 500, true, false, Some((Signal::MemoryAvailable, Some(60_000)))),
            // The hard threshold has no grace period, and memory comes before the disk.
            (140, 99, 99, true, true, Some((Signal::MemoryAvailable, None))),
            (150, 500, 99, true, true, Some((Signal::NodefsAvailable, None))),
            // Five minutes after the threshold was last crossed.
            (439, 500, 100, true, true, None),
            (440, 500, 100, false, true, None),
            (450, 500, 100, false, false, None),
        ] {
            let (conditions, crossed) = observe(&rules, &mut history, &values(free, disk), at_s * 1000);
            let got = crossed
                .iter()
                .find(|crossed| crossed.is_due)
                .map(|crossed| (crossed.signal(), crossed.threshold.grace_ms));
            let found = (conditions.memory, conditions.disk, got);
            assert_eq!(found, (memory_pressure, disk_pressure, acts), "at {at_s} s");
        }
    }

    #[test]
    fn each_shortage_has_a_condition_of_its_own() {
        let rules = rules("memory.available<100,pid.available<100,imagefs.inodesFree<100", "", "");
        let of = |available| Supply { available, capacity: 1000 };
        for (signal, names) in [
            (Signal::MemoryAvailable, "MemoryPressure"),
            (Signal::PidAvailable, "PIDPressure"),
            (Signal::ImagefsInodesFree, "DiskPressure"),
        ] {
            let values = [(signal, of(99))].into();
            let (conditions, crossed) = observe(&rules, &mut ThresholdHistory::default(), &values, 0);
            assert_eq!(
                (conditions.names().join(" ").as_str(), crossed.first().map(CrossedThreshold::signal)),
                (names, Some(signal))
            );
        }
    }

    #[test]
    fn an_unmeasured_signal_causes_no_pressure() {
        let rules = rules("imagefs.available<100%", "", "");
        let (conditions, crossed) = observe(&rules, &mut ThresholdHistory::default(), &values(0, 0), 0);
        assert_eq!((conditions, crossed), (PressureConditions::default(), Vec::new()));
    }

    const MIB: u64 = 1 << 20;

    /// A hard threshold of a signal whose capacity is twenty times the threshold, and that does not fall.
    pub(in super::super) fn crossed(signal: Signal, available: u64, threshold: u64) -> CrossedThreshold {
        CrossedThreshold {
            threshold: Threshold { signal, amount: Amount::Units(threshold), grace_ms: None },
            value: Supply { available, capacity: threshold * 20 },
            is_due: true,
            safe_grace_ms: u64::MAX,
        }
    }

    /// A pod that uses and requests the same amount of each resource.
    fn pod(name: &str, priority: i32, used: u64, requested: u64) -> (Uid, PodUsage) {
        let usage = ResourceUsage { used, requested };
        let pod = PodUsage {
            name: name.into(),
            priority,
            grace_ms: 30_000,
            memory: usage,
            disk: usage,
            freed_disk_bytes: used,
            inodes: used,
            tasks: used,
            containers: vec![("app".to_owned(), usage, usage)],
        };
        (Uid(name.into()), pod)
    }

    /// The pods that are evicted, one after another, until the shortage ends or no eviction helps.
    fn evicted(mut crossed: CrossedThreshold, pods: &[(Uid, PodUsage)]) -> String {
        let mut left: BTreeMap<Uid, PodUsage> = pods.iter().cloned().collect();
        let mut order = Vec::new();
        while crossed.threshold.is_crossed(crossed.value)
            && let Some(eviction) = choose(&rules("", "", ""), &crossed, &left)
        {
            crossed.value.available += left.remove(&eviction.uid).expect("a pod").gain(crossed.signal());
            order.push(eviction.uid.0);
        }

        order.join(" ")
    }

    #[test]
    fn eviction_ranks_by_exceeded_request_then_priority_then_usage() {
        let pods = [
            pod("within-low", -5, 10 * MIB, 50 * MIB),
            pod("over-high", 10, 80 * MIB, 50 * MIB),
            pod("over-little", 0, 90 * MIB, 80 * MIB),
            pod("over-much", 0, 70 * MIB, 20 * MIB),
            pod("critical", CRITICAL_PRIORITY, 900 * MIB, 0),
        ];

        let order = |signal| evicted(crossed(signal, 750 * MIB, 1000 * MIB), &pods);
        assert_eq!(order(Signal::MemoryAvailable), "over-much over-little over-high within-low");
        assert_eq!(order(Signal::PidAvailable), "within-low over-little over-much over-high");
    }

    #[test]
    fn only_pods_whose_eviction_ends_the_shortage_are_evicted() {
        let pods = [pod("idle", -9, MIB, 0), pod("small", 0, 5 * MIB, 0), pod("large", 9, 30 * MIB, 0)];

        for (case, signal, available, threshold, expected) in [
            ("the lowest ranks suffice", Signal::MemoryAvailable, 94, 100, "idle small"),
            ("the large pod must go anyway", Signal::MemoryAvailable, 80, 100, "large"),
            ("other processes hold the memory", Signal::MemoryAvailable, 0, 100, ""),
            ("other processes hold the process ids", Signal::PidAvailable, 63, 100, ""),
            ("pods have filled the disk", Signal::NodefsAvailable, 65, 100, "small large"),
            ("a PVC has filled the disk", Signal::NodefsAvailable, 0, 1000, ""),
            ("a PVC has used up the inodes", Signal::NodefsInodesFree, 0, 1000, ""),
            ("a PVC is just crossing the threshold", Signal::NodefsAvailable, 999, 1000, ""),
            ("a pod writes to a disk that was low", Signal::NodefsAvailable, 20, 100, ""),
            ("that pod is about to fill it", Signal::NodefsAvailable, 19, 100, "large"),
        ] {
            assert_eq!(evicted(crossed(signal, available * MIB, threshold * MIB), &pods), expected, "{case}");
        }

        let idle = [pod("a", 0, 20, 0), pod("b", 0, 20, 0)];
        assert_eq!(evicted(crossed(Signal::NodefsInodesFree, 99, 100), &idle), "", "their files are negligible");
    }

    #[test]
    fn a_pod_gets_as_much_grace_as_the_resource_allows() {
        let rules = rules("memory.available<100", "", "");
        let pods = [pod("a", 0, 500, 0)].into();

        for (case, before, now, grace_ms) in [
            ("steady", 90, 90, 20_000),
            ("a slow leak", 91, 90, 20_000),
            ("empty in 10 s", 180, 90, 5_000),
            ("nearly exhausted", 19, 19, 0),
        ] {
            let mut history = ThresholdHistory::default();
            observe(&rules, &mut history, &values(before, 500), 0);
            let (_, crossed) = observe(&rules, &mut history, &values(now, 500), 10_000);

            let eviction = choose(&rules, &crossed[0], &pods).expect(case);
            assert_eq!(eviction.grace_ms, grace_ms, "{case}");
        }
    }

    #[test]
    fn the_eviction_message_reports_the_resource_and_its_consumers() {
        let (_, usage) = pod("a", 0, 3 * MIB, MIB);
        assert_eq!(
            message(&crossed(Signal::MemoryAvailable, 50, 100), &usage),
            "The node was low on resource: memory. Threshold quantity: 100, available: 50. Container app was using 3Mi, \
             request is 1Mi, has larger consumption of memory. "
        );
    }

    #[test]
    fn the_agent_waits_for_evicted_pods() {
        // The agent waits for two evicted pods. One has a grace period of 60 s. The other one is evicted a second
        // later, without a grace period.
        let mut ending = PendingEvictions::default();
        assert!(!ending.is_awaited(0, |_| true));

        for (uid, grace_ms) in [("slow", 60_000), ("fast", 0)] {
            let eviction = Eviction { uid: Uid(uid.into()), message: String::new(), grace_ms };
            ending.record(&eviction, if uid == "slow" { 0 } else { 1000 });
        }

        let mut is_awaited_at =
            |at_s: u64, remaining: &str| ending.is_awaited(at_s * 1000, |uid| remaining.contains(&uid.0));
        assert!(is_awaited_at(2, "slow fast") && is_awaited_at(30, "fast"), "any of them");
        assert!(!is_awaited_at(31, "fast"), "30 s beyond its grace are enough");

        let mut slow = PendingEvictions::default();
        slow.record(&Eviction { uid: Uid("slow".into()), message: String::new(), grace_ms: 60_000 }, 0);
        assert!(slow.is_awaited(89_999, |_| true) && !slow.is_awaited(90_000, |_| true));
    }
}
