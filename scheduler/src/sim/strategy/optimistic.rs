//! A simulated scheduling strategy: optimistic concurrency with rollback (Schwarzkopf et al., Omega, EuroSys 2013).
//!
//! Several schedulers work at the same time. Each one decides on its own copy of the cluster's state and then commits
//! its *proposal*: a node for each *unit* (pod) of a job. The cluster rejects a unit if there is a *conflict* with
//! changes that happened since the copy was made. The scheduler then retries the job immediately.
//!
//! The `World` is the simulated cluster, *decision time* is the virtual time that an attempt takes, and a *service* is
//! a long-running job.

use std::collections::VecDeque;

use super::Options;
use crate::sim::engine::{DecisionTime, Strategy};
use crate::sim::job::{Amounts, Workload};
use crate::sim::world::{JobId, World, WorldEvent};

/// What counts as a conflict, for which the cluster rejects a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Conflict {
    /// The unit no longer fits on the node.
    Fit,
    /// Anything on the node has changed since the copy was made.
    Sequence,
}

/// The part of a proposal that is kept if some of its units have conflicts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Commit {
    /// Nothing.
    AllOrNothing,
    /// The units without a conflict.
    Incremental,
}

/// A proposal whose decision time has not elapsed yet.
#[derive(Debug)]
struct Attempt {
    job: JobId,
    /// For each placed unit: the unit's index, its node, and the version that the node had in the scheduler's copy.
    proposals: Vec<(u32, u32, u64)>,
    cost_us: u64,
    /// The strategy's `ended_units` when the copy was made. If that count has grown since, the job may fit now.
    ended_units: u64,
}

#[derive(Debug, Default)]
struct Scheduler {
    queue: VecDeque<JobId>,
    /// Jobs that did not fit. The scheduler tries them again when a unit has finished.
    parked: Vec<JobId>,
    attempt: Option<Attempt>,
}

/// The strategy with its state.
pub struct Optimistic {
    conflict: Conflict,
    commit: Commit,
    time: DecisionTime,
    schedulers: Vec<Scheduler>,
    /// Whether the first scheduler handles only services.
    has_service_scheduler: bool,
    /// Number of units that have finished.
    ended_units: u64,
    /// The round-robin counter: how many jobs have been assigned to schedulers other than the service scheduler.
    batch_jobs: usize,
}

impl Optimistic {
    /// Creates the strategy with `options.schedulers` schedulers. If there are several and the workload has services,
    /// the first scheduler handles only services, as in Omega.
    pub fn new(workload: &Workload, conflict: Conflict, commit: Commit, options: Options) -> Optimistic {
        let schedulers: Vec<Scheduler> = (0..options.schedulers.max(1)).map(|_| Scheduler::default()).collect();
        let has_service_scheduler = schedulers.len() > 1 && workload.jobs.iter().any(|job| job.service);
        Optimistic {
            conflict,
            commit,
            time: options.time,
            schedulers,
            has_service_scheduler,
            ended_units: 0,
            batch_jobs: 0,
        }
    }

    fn assign_scheduler(&mut self, service: bool) -> usize {
        if service && self.has_service_scheduler {
            return 0;
        }
        let first = usize::from(self.has_service_scheduler);
        self.batch_jobs += 1;
        first + self.batch_jobs % (self.schedulers.len() - first)
    }

    /// Starts the next decision of a scheduler, unless it is still deciding.
    fn start_decision(&mut self, index: usize, world: &mut World) {
        while self.schedulers[index].attempt.is_none() {
            let Some(job) = self.schedulers[index].queue.pop_front() else { return };
            let open: Vec<u32> = world.open_units(job).map(|(unit, ..)| unit).collect();
            let unit = world.job(job).unit();
            let needed = match self.commit {
                Commit::AllOrNothing => open.len(),
                Commit::Incremental => 1,
            };

            // This check takes no decision time.
            if !unit.times(needed as i64).fits(&world.free_total()) {
                self.schedulers[index].parked.push(job);
                continue;
            }

            let mut proposals = place_somewhere(unit, &open, world);
            if proposals.len() < needed {
                proposals.clear();
            }

            let cost_us = self.time.of(world.job(job).service, open.len());
            world.decisions.spend(index, cost_us);
            self.schedulers[index].attempt = Some(Attempt { job, proposals, cost_us, ended_units: self.ended_units });
            world.set_timer(world.now_us() + cost_us, index as u64);
        }
    }

    /// Commits the proposal of a scheduler whose decision time has elapsed.
    fn finish(&mut self, index: usize, world: &mut World) {
        let Some(attempt) = self.schedulers[index].attempt.take() else { return };
        let job = attempt.job;
        let is_stale = |node: u32, version: u64| self.conflict == Conflict::Sequence && world.version(node) != version;

        // All versions are compared first, because the allocations below change them.
        let mut fresh = attempt.proposals.clone();
        fresh.retain(|&(_, node, version)| !is_stale(node, version));
        let mut conflicts = attempt.proposals.len() - fresh.len();
        if conflicts > 0 && self.commit == Commit::AllOrNothing {
            fresh.clear();
        }

        let mut accepted = 0;
        for (unit, node, _) in fresh {
            match world.allocate_unit(job, unit, node) {
                Ok(()) => accepted += 1,
                Err(_) => conflicts += 1,
            }
        }

        if conflicts > 0 && self.commit == Commit::AllOrNothing {
            // The units held these resources for zero time, so nothing counts as wasted.
            world.release_unstarted_units(job);
            accepted = 0;
        }

        let service = usize::from(world.job(job).service);
        let decisions = &mut world.decisions;
        decisions.transactions += u64::from(!attempt.proposals.is_empty());
        decisions.conflicts[service] += u64::from(conflicts > 0);
        decisions.refused_units += conflicts as u64;
        decisions.lost_us += if accepted == 0 { attempt.cost_us } else { 0 };
        if world.settle(job) || world.open_units(job).next().is_none() {
            return;
        }

        let scheduler = &mut self.schedulers[index];
        if conflicts > 0 || attempt.ended_units != self.ended_units {
            scheduler.queue.push_front(job);
        } else {
            scheduler.parked.push(job);
        }
    }
}

/// Finds nodes for as many of the units as fit, by first fit from a random starting node. Returns the unit, its node
/// and the node's version for each placed unit.
fn place_somewhere(amounts: Amounts, units: &[u32], world: &mut World) -> Vec<(u32, u32, u64)> {
    let count = world.free().len();
    let first = world.rng.below(count);
    let mut proposals = Vec::new();
    for node in (first..count).chain(0..first) {
        let left = &units[proposals.len()..];
        if left.is_empty() {
            break;
        }
        let times = amounts.count_fitting_into(&world.free()[node], left.len());
        let version = world.version(node as u32);
        proposals.extend(left[..times].iter().map(|unit| (*unit, node as u32, version)));
    }

    proposals
}

impl Strategy for Optimistic {
    fn name(&self) -> String {
        let conflict = match self.conflict {
            Conflict::Fit => "fit",
            Conflict::Sequence => "seq",
        };

        let commit = match self.commit {
            Commit::AllOrNothing => "all",
            Commit::Incremental => "inc",
        };
        match self.schedulers.len() {
            1 => format!("opt-{conflict}-{commit}"),
            many => format!("opt-{conflict}-{commit}-{many}"),
        }
    }

    fn handle(&mut self, event: WorldEvent, world: &mut World) {
        match event {
            WorldEvent::Submitted(job) => {
                let index = self.assign_scheduler(world.job(job).service);
                self.schedulers[index].queue.push_back(job);
                self.start_decision(index, world);
            }
            WorldEvent::Ended(..) => {
                self.ended_units += 1;
                for index in 0..self.schedulers.len() {
                    let parked = std::mem::take(&mut self.schedulers[index].parked);
                    self.schedulers[index].queue.extend(parked);
                    self.start_decision(index, world);
                }
            }
            WorldEvent::Timer(index) => {
                self.finish(index as usize, world);
                self.start_decision(index as usize, world);
            }
        }
    }
}
