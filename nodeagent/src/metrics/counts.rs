//! Accumulates the counters behind the kubelet-compatible metrics: pod lifecycle steps, starts, container exits, probes
//! and evictions. They are plain numbers, which get their names and labels only at scrape time.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use crate::manifest::Uid;

/// Upper bounds of the buckets of [`Durations`], in seconds. The usual alert for slow starts needs one above 60.
pub const BOUNDS_S: [f64; 15] =
    [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 600.0];

/// The durations of an operation, and its failures.
#[derive(Debug, Clone, Copy, Default)]
pub struct Durations {
    /// For each of [`BOUNDS_S`], the number of operations that took at most that long.
    pub buckets: [u64; BOUNDS_S.len()],
    /// The number of operations, including those that failed.
    pub count: u64,
    /// The number of operations that failed.
    pub failed: u64,
    /// The total duration of all operations.
    pub sum: Duration,
}

impl Durations {
    /// Counts one operation.
    pub fn observe(&mut self, took: Duration, failed: bool) {
        let buckets = BOUNDS_S.map(|bound| u64::from(took.as_secs_f64() <= bound));
        self.add(&Durations { buckets, count: 1, failed: failed.into(), sum: took });
    }

    /// Counts the operations of `other` too.
    pub fn add(&mut self, other: &Durations) {
        for (bucket, more) in self.buckets.iter_mut().zip(other.buckets) {
            *bucket += more;
        }
        self.count += other.count;
        self.failed += other.failed;
        self.sum += other.sum;
    }
}

/// The results of one probe of a container, over all of its runs.
#[derive(Debug, Clone, Default)]
pub struct ProbeCounts {
    /// The container's user-visible name.
    pub container: String,
    /// `Startup`, `Liveness` or `Readiness`.
    pub kind: &'static str,
    /// The probes that succeeded or failed.
    pub performed: Durations,
    /// The number of probes that could not run.
    pub unknown: u64,
}

/// The counts since the agent's start.
#[derive(Debug, Default)]
pub struct Counts {
    /// The durations of pod lifecycle steps, by step name.
    pub steps: BTreeMap<&'static str, Durations>,
    /// From a pod's arrival until its phase is Running.
    pub pod_starts: Durations,
    /// The attempts to start a pod that has a user namespace.
    pub starts_with_users: u64,
    /// How many of those attempts failed.
    pub failed_starts_with_users: u64,
    /// Container exits, by their type, exit code and reason. There are only a few types and reasons.
    pub container_exits: BTreeMap<(&'static str, i32, String), u64>,
    /// The evictions, by their signal.
    pub evictions: BTreeMap<&'static str, u64>,
    /// The probes of the pods that are on the node.
    pub probes: HashMap<Uid, Vec<ProbeCounts>>,
}

impl Counts {
    /// The counters for one probe.
    pub fn probe(&mut self, uid: &Uid, container: &str, kind: &'static str) -> &mut ProbeCounts {
        let all = self.probes.entry(uid.clone()).or_default();
        let index = all.iter().position(|it| it.container == container && it.kind == kind).unwrap_or(all.len());
        if index == all.len() {
            all.reserve_exact(1);
            all.push(ProbeCounts { container: container.to_owned(), kind, ..ProbeCounts::default() });
        }
        &mut all[index]
    }
}
