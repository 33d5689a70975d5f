//! The scheduling strategies that the simulator compares. Each places jobs, whose pods may have to start together as a
//! gang.
//!
//! - `hoard`: as on Mesos, a job holds on to resource offers until it has enough to start.
//! - `opt` (optimistic): as in Omega, parallel schedulers decide on their own snapshots and retry on conflict.
//! - `atomic`: a simple queue in front of minipod's *core*, the real scheduler's node filtering and scoring.
//! - `minipod`: the real scheduling queue (the *planner*), which also reserves nodes for long-waiting jobs.

mod atomic;
mod hoarding;
mod minipod;
mod objects;
mod optimistic;

pub use atomic::{Atomic, Order};
pub use hoarding::{Hoarding, HoardingPolicy};
pub use minipod::Minipod;
pub use objects::{node_info, pod_info};
pub use optimistic::{Commit, Conflict, Optimistic};

use super::engine::{DecisionTime, Strategy};
use super::job::{SECOND_US, Workload};
use crate::plan::Profile;

/// Options of the strategies.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Number of schedulers that work at the same time, for the optimistic strategies and minipod.
    pub schedulers: usize,
    /// Virtual time that decisions take.
    pub time: DecisionTime,
    /// With `hoard-timeout`, a waiting job releases its resources after this many microseconds.
    pub hoard_timeout_us: u64,
    /// minipod's planner reserves nodes for a pod that has waited this long, in milliseconds (`--hold-after`).
    pub reserve_after_ms: i64,
    /// Whether minipod's node scoring prefers emptier or fuller nodes.
    pub profile: Profile,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            schedulers: 1,
            time: DecisionTime::NONE,
            hoard_timeout_us: 600 * SECOND_US,
            reserve_after_ms: 30_000,
            profile: Profile::Spread,
        }
    }
}

/// Creates a strategy for a workload.
pub type StrategyFactory = fn(&Workload, Options) -> Box<dyn Strategy>;

/// All strategies: the name, a description for `--help`, and the function that creates the strategy.
pub const ALL: [(&str, &str, StrategyFactory); 10] = [
    ("hoard", "a job holds resource offers until it has all it needs", |_, options| {
        Box::new(Hoarding::new(HoardingPolicy::Endless, options.time))
    }),
    ("hoard-timeout", "like hoard, but releases the offers after --hoard-timeout and backs off", |_, options| {
        Box::new(Hoarding::new(HoardingPolicy::Timeout(options.hoard_timeout_us), options.time))
    }),
    ("hoard-oldest", "like hoard, but the oldest job receives offers first", |_, options| {
        Box::new(Hoarding::new(HoardingPolicy::OldestFirst, options.time))
    }),
    ("opt-fit-all", "optimistic; conflict if the node is full; all or nothing", |workload, options| {
        Box::new(Optimistic::new(workload, Conflict::Fit, Commit::AllOrNothing, options))
    }),
    ("opt-fit-inc", "optimistic; conflict if the node is full; commits incrementally", |workload, options| {
        Box::new(Optimistic::new(workload, Conflict::Fit, Commit::Incremental, options))
    }),
    ("opt-seq-all", "optimistic; conflict if the node changed; all or nothing", |workload, options| {
        Box::new(Optimistic::new(workload, Conflict::Sequence, Commit::AllOrNothing, options))
    }),
    ("opt-seq-inc", "optimistic; conflict if the node changed; commits incrementally", |workload, options| {
        Box::new(Optimistic::new(workload, Conflict::Sequence, Commit::Incremental, options))
    }),
    ("atomic-fcfs", "places pods and gangs atomically, first come, first served", |workload, options| {
        Box::new(Atomic::new(workload, Order::Strict, options))
    }),
    ("atomic-backfill", "places any job that fits atomically, without reservations", |workload, options| {
        Box::new(Atomic::new(workload, Order::Backfill, options))
    }),
    ("minipod", "backfill, and reserves nodes for the oldest job after --hold-after", |workload, options| {
        Box::new(Minipod::new(workload, options))
    }),
];

/// The strategies to compare when decisions are fast. Conflicts are rare then, so the `opt-seq` strategies, which only
/// detect conflicts differently, are left out.
pub const STANDARD: [&str; 8] = [
    "hoard",
    "hoard-timeout",
    "hoard-oldest",
    "opt-fit-all",
    "opt-fit-inc",
    "atomic-fcfs",
    "atomic-backfill",
    "minipod",
];

/// Finds a strategy by its name.
///
/// # Errors
/// When no strategy has this name. The message lists all names.
pub fn find(name: &str) -> Result<StrategyFactory, String> {
    let found = ALL.iter().find(|(known, ..)| *known == name).map(|(_, _, maker)| *maker);
    found.ok_or_else(|| {
        let names: Vec<&str> = ALL.iter().map(|(name, ..)| *name).collect();
        format!("no strategy is called {name:?}: want one of {}", names.join(", "))
    })
}
