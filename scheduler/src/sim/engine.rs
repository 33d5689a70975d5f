//! The simulator's event loop, and the trait that all strategies implement.
//!
//! The simulator compares scheduling strategies in virtual time. A *workload* has nodes, and jobs that arrive over
//! time. Each job consists of identical *units* (pods), and is either a batch job or a long-running *service*. The
//! `World` is the simulated cluster.

use super::job::{SECOND_US, Workload};
use super::outcome::Outcome;
use super::world::{World, WorldEvent};

/// A scheduling strategy, which assigns each job's units to nodes.
pub trait Strategy {
    /// Name of the strategy, for tables.
    fn name(&self) -> String;

    /// Handles an event. The strategy may allocate resources on nodes, start units, and release resources.
    fn handle(&mut self, event: WorldEvent, world: &mut World);
}

/// Virtual time that a scheduler needs for a decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DecisionTime {
    /// Time for each attempt to place a batch job, in microseconds.
    pub job_us: u64,
    /// Time for each attempt to place a service, in microseconds.
    pub service_us: u64,
    /// Additional time for each unit in the attempt, in microseconds.
    pub unit_us: u64,
}

impl DecisionTime {
    /// Decisions take no time.
    pub const NONE: DecisionTime = DecisionTime { job_us: 0, service_us: 0, unit_us: 0 };

    /// Time for one attempt to place `units` units of a job, microseconds.
    pub fn of(&self, service: bool, units: usize) -> u64 {
        (if service { self.service_us } else { self.job_us }) + self.unit_us * units as u64
    }
}

/// The duration of a run.
#[derive(Debug, Clone, Copy)]
pub struct Span {
    /// The run's time limit, in microseconds.
    pub end_us: u64,
    /// Whether the run ends before `end_us` once all jobs have finished.
    pub stop_when_done: bool,
    /// Number of equal time intervals into which the run is divided. Mean node utilization is recorded for each.
    pub intervals: usize,
}

impl Span {
    /// The run ends when the last job arrives. After that the cluster drains, which is not representative of its
    /// behaviour under load.
    pub fn arrivals(workload: &Workload) -> Span {
        Span { end_us: workload.last_submit_us().max(SECOND_US), stop_when_done: false, intervals: 200 }
    }

    /// The run ends when all jobs have finished, or after `limit_us`.
    pub fn drain(limit_us: u64) -> Span {
        Span { end_us: limit_us, stop_when_done: true, intervals: 200 }
    }
}

/// Runs a workload with a strategy.
///
/// # Panics
/// When a node is overcommitted, or free and used amounts do not add up to the capacity. That would be a bug in the
/// simulator, and the results would be worthless.
pub fn run(workload: &Workload, strategy: &mut dyn Strategy, span: Span, seed: u64) -> Outcome {
    let mut world = World::new(workload, seed, span.end_us, span.intervals);
    let mut left = workload.jobs.len();
    while let Some(event) = world.next(span.end_us) {
        strategy.handle(event, &mut world);
        if let WorldEvent::Ended(job, _) = event {
            left -= usize::from(world.is_finished(job));
        }
        if left == 0 && span.stop_when_done {
            break;
        }
    }

    if let Err(problem) = world.check() {
        panic!("{}: {problem}", strategy.name());
    }
    Outcome::of(strategy.name(), workload, &world)
}
