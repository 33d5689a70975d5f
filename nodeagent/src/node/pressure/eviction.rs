//! Decides what a node does when memory, disk or process ids run short. The functions make no system calls. Their input
//! is the thresholds, the measured values and the pods. Their output is the node's conditions and at most one pod to
//! evict.
//!
//! A "signal" is a measured free amount, such as `memory.available`. A threshold, such as `memory.available<100Mi`, is
//! "crossed" while less than that is free.
//!
//! The rules are the kubelet's. A crossed threshold sets a condition, such as MemoryPressure, which persists for a
//! while after the shortage. A hard threshold evicts a pod immediately. A soft threshold first has to stay crossed for
//! its grace period.
//!
//! Pods that use more than they requested are evicted first, then those with a lower priority, then those that exceed
//! their request by the most. Only one pod is evicted at a time, because the effect can be measured only after the pod
//! has terminated.

use std::collections::BTreeMap;

use minipod_proto::quantity::Quantity;

use super::thresholds::{Signal, Threshold};
use crate::manifest::CRITICAL_PRIORITY;
use crate::manifest::Uid;

/// The reason in the status of a pod that the node has evicted or refuses because a resource is short.
pub const EVICTED: &str = "Evicted";

/// The measured value of a signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SignalValue {
    /// The amount that is free.
    pub available: u64,
    /// The total amount.
    pub capacity: u64,
}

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
    /// Number of files.
    pub inodes: u64,
    /// Number of processes and threads.
    pub tasks: u64,
    /// The name, memory usage and disk usage of each container.
    pub containers: Vec<(String, ResourceUsage, ResourceUsage)>,
}

/// The state that [`observe`] keeps from one measurement to the next.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ThresholdHistory {
    /// Since when each threshold has been continuously crossed, by its index in [`Rules::thresholds`].
    crossed_since_ms: BTreeMap<usize, u64>,
    /// When any of each resource's thresholds was last crossed.
    last_crossed_ms: BTreeMap<Resource, u64>,
}

/// A resource that the node can run short of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Resource {
    Memory,
    Disk,
    Pids,
}

impl Resource {
    fn of(signal: Signal) -> Self {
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
    /// The longest grace period of a pod that is evicted because of a soft threshold.
    pub max_pod_grace_ms: u64,
}

/// A crossed threshold for which the node has to act.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CrossedThreshold {
    threshold: Threshold,
    value: SignalValue,
}

impl CrossedThreshold {
    /// The signal of the threshold.
    #[must_use]
    pub fn signal(&self) -> Signal {
        self.threshold.signal
    }
}

/// The measured value of a threshold's signal, if the threshold is crossed.
fn value_below(threshold: &Threshold, values: &BTreeMap<Signal, SignalValue>) -> Option<SignalValue> {
    values.get(&threshold.signal).copied().filter(|value| value.available < threshold.amount.of(value.capacity))
}

/// Whether a disk threshold is crossed, even a soft one that is still in its grace period.
#[must_use]
pub fn is_disk_low(rules: &Rules, values: &BTreeMap<Signal, SignalValue>) -> bool {
    rules.thresholds.iter().any(|threshold| threshold.signal.is_disk() && value_below(threshold, values).is_some())
}

/// Evaluates the measured values. Returns the node's conditions, and the threshold for which the node has to act, if
/// any.
pub fn observe(
    rules: &Rules,
    history: &mut ThresholdHistory,
    values: &BTreeMap<Signal, SignalValue>,
    now_ms: u64,
) -> (PressureConditions, Option<CrossedThreshold>) {
    let mut due: Vec<CrossedThreshold> = Vec::new();
    for (index, threshold) in rules.thresholds.iter().enumerate() {
        let Some(measured) = value_below(threshold, values) else {
            history.crossed_since_ms.remove(&index);
            continue;
        };
        let since_ms = *history.crossed_since_ms.entry(index).or_insert(now_ms);
        history.last_crossed_ms.insert(Resource::of(threshold.signal), now_ms);
        if now_ms - since_ms >= threshold.grace_ms.unwrap_or(0) {
            due.push(CrossedThreshold { threshold: *threshold, value: measured });
        }
    }

    let last = |shortage| history.last_crossed_ms.get(&shortage);
    let is_set = |shortage| last(shortage).is_some_and(|at_ms| now_ms - at_ms < rules.transition_ms.max(1));
    let conditions = PressureConditions {
        memory: is_set(Resource::Memory),
        disk: is_set(Resource::Disk),
        pids: is_set(Resource::Pids),
    };

    // Memory comes first. For the same signal the hard threshold comes before the soft one.
    due.sort_by_key(|crossed| (crossed.threshold.signal, crossed.threshold.grace_ms.is_some()));
    (conditions, due.into_iter().next())
}

/// The pod to evict for a crossed threshold. `None` if `pods` is empty or has only critical pods.
#[must_use]
pub fn choose(rules: &Rules, crossed: &CrossedThreshold, pods: &BTreeMap<Uid, PodUsage>) -> Option<Eviction> {
    let signal = crossed.threshold.signal;
    let of = |pod: &PodUsage| match signal {
        Signal::MemoryAvailable => pod.memory,
        Signal::NodefsAvailable | Signal::ImagefsAvailable => pod.disk,
        Signal::NodefsInodesFree | Signal::ImagefsInodesFree => ResourceUsage { used: pod.inodes, requested: 0 },
        Signal::PidAvailable => ResourceUsage { used: pod.tasks, requested: 0 },
    };

    let mut candidates: Vec<(&Uid, &PodUsage)> =
        pods.iter().filter(|(_, pod)| pod.priority < CRITICAL_PRIORITY).collect();
    candidates.sort_by_key(|(_, pod)| {
        let ResourceUsage { used, requested } = of(pod);
        // `false` sorts first, so pods above their request are evicted first. Pods cannot request inodes or process
        // ids, so for these only the priority and the usage decide.
        let is_within_request = used <= requested && !matches!(signal.resource(), "inodes" | "pids");
        (is_within_request, pod.priority, std::cmp::Reverse(i128::from(used) - i128::from(requested)), &pod.name)
    });

    let (uid, pod) = candidates.first()?;
    let grace_ms = match crossed.threshold.grace_ms {
        None => 0,
        Some(_) => pod.grace_ms.min(rules.max_pod_grace_ms),
    };
    Some(Eviction { uid: (*uid).clone(), message: message(crossed, pod), grace_ms })
}

/// The eviction message. It uses the kubelet's wording, because people search for it.
fn message(crossed: &CrossedThreshold, pod: &PodUsage) -> String {
    let CrossedThreshold { threshold, value } = crossed;
    let resource = threshold.signal.resource();
    let text = |amount: u64| match resource {
        "inodes" | "pids" => amount.to_string(),
        _ => Quantity::from_size(amount).to_string(),
    };
    let limit = text(threshold.amount.of(value.capacity));
    let left = text(value.available);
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
mod tests {
    use super::super::thresholds::{Amount, EvictionLimits, GracePeriods, thresholds};
    use super::*;

    fn rules(hard: &str, soft: &str, graces: &str) -> Rules {
        let (hard, soft): (EvictionLimits, EvictionLimits) = (hard.parse().expect("hard"), soft.parse().expect("soft"));
        let graces: GracePeriods = graces.parse().expect("graces");
        let thresholds = thresholds(&hard, &soft, &graces).expect("complete");
        Rules { thresholds, transition_ms: 300_000, max_pod_grace_ms: 20_000 }
    }

    fn values(memory: u64, disk: u64) -> BTreeMap<Signal, SignalValue> {
        let of = |available| SignalValue { available, capacity: 1000 };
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
            let got = crossed.map(|crossed| (crossed.signal(), crossed.threshold.grace_ms));
            let found = (conditions.memory, conditions.disk, got);
            assert_eq!(found, (memory_pressure, disk_pressure, acts), "at {at_s} s");
        }
    }

    #[test]
    fn each_shortage_has_a_condition_of_its_own() {
        let rules = rules("memory.available<100,pid.available<100,imagefs.inodesFree<100", "", "");
        let of = |available| SignalValue { available, capacity: 1000 };
        for (signal, names) in [
            (Signal::MemoryAvailable, "MemoryPressure"),
            (Signal::PidAvailable, "PIDPressure"),
            (Signal::ImagefsInodesFree, "DiskPressure"),
        ] {
            let values = [(signal, of(99))].into();
            let (conditions, crossed) = observe(&rules, &mut ThresholdHistory::default(), &values, 0);
            assert_eq!(
                (conditions.names().join(" ").as_str(), crossed.map(|crossed| crossed.signal())),
                (names, Some(signal))
            );
        }
    }

    #[test]
    fn an_unmeasured_signal_causes_no_pressure() {
        let rules = rules("imagefs.available<100%", "", "");
        let (conditions, crossed) = observe(&rules, &mut ThresholdHistory::default(), &values(0, 0), 0);
        assert_eq!((conditions, crossed), (PressureConditions::default(), None));
    }

    fn pod(name: &str, priority: i32, memory: (u64, u64), disk: (u64, u64), inodes: u64) -> (Uid, PodUsage) {
        let of = |(used, requested)| ResourceUsage { used, requested };
        let memory = of(memory);
        let disk = of(disk);
        let containers = vec![("app".to_owned(), memory, disk)];
        let tasks = 10 - inodes.min(10);
        let pod = PodUsage { name: name.into(), priority, grace_ms: 30_000, memory, disk, inodes, tasks, containers };
        (Uid(name.into()), pod)
    }

    #[test]
    fn eviction_ranks_by_exceeded_request_then_priority_then_usage() {
        let rules = rules("memory.available<1000", "", "");
        let crossed = |signal| CrossedThreshold {
            threshold: Threshold { signal, amount: Amount::Units(900), grace_ms: None },
            value: SignalValue { available: 5, capacity: 1000 },
        };

        let pods: BTreeMap<Uid, PodUsage> = [
            pod("within-low", -5, (10, 50), (70, 80), 9),
            pod("over-high", 10, (80, 50), (10, 80), 1),
            pod("over-little", 0, (60, 50), (0, 0), 7),
            pod("over-much", 0, (90, 20), (90, 80), 3),
            pod("critical", CRITICAL_PRIORITY, (900, 0), (900, 0), 900),
        ]
        .into();
        let order = |signal| {
            let mut left = pods.clone();
            let mut order = Vec::new();
            while let Some(eviction) = choose(&rules, &crossed(signal), &left) {
                left.remove(&eviction.uid);
                order.push(eviction.uid.0);
            }
            assert_eq!(left.len(), 1, "the critical one stays");
            order.join(" ")
        };
        assert_eq!(order(Signal::MemoryAvailable), "over-much over-little over-high within-low");
        assert_eq!(order(Signal::NodefsAvailable), "over-much within-low over-little over-high");
        assert_eq!(order(Signal::ImagefsInodesFree), "within-low over-little over-much over-high");
        assert_eq!(order(Signal::PidAvailable), "within-low over-much over-little over-high");
    }

    #[test]
    fn the_eviction_message_reports_the_resource_and_its_consumers() {
        let mut rules = rules("", "memory.available<10%", "memory.available=0s");
        let (_, crossed) = observe(&rules, &mut ThresholdHistory::default(), &values(50, 500), 0);
        let (uid, one) = pod("a", 0, (3 << 20, 1 << 20), (0, 0), 0);
        let pods: BTreeMap<Uid, PodUsage> = [(uid, one)].into();
        let eviction = choose(&rules, &crossed.expect("short"), &pods).expect("one");
        assert_eq!(
            eviction.message,
            "The node was low on resource: memory. Threshold quantity: 100, available: 50. Container app was using 3Mi, \
             request is 1Mi, has larger consumption of memory. "
        );
        assert_eq!(eviction.grace_ms, 20_000, "a soft threshold leaves the pod its grace, up to the node's");

        rules.thresholds[0].grace_ms = None;
        let (_, crossed) = observe(&rules, &mut ThresholdHistory::default(), &values(50, 500), 0);
        assert_eq!(choose(&rules, &crossed.expect("short"), &pods).map(|eviction| eviction.grace_ms), Some(0));
        assert_eq!(choose(&rules, &crossed.expect("short"), &BTreeMap::new()), None);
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
