//! A simulated scheduling strategy: hoarding, as frameworks on Mesos do with resource offers (Hindman et al., NSDI
//! 2011).
//!
//! A simulated *job* consists of identical *units* (pods). Each unit has *parts* (containers). A job gets *offers*:
//! each offer is the free resources of one node. The job allocates the resources that it can use, and holds them. It
//! starts when it holds resources for all units that must start together. While a job decides on an offer, no other job
//! gets an offer of that node.
//!
//! All parts of a unit must be on one node. A job sees only the free resources of a node, not the node's size. So it
//! may hold resources for the first part of a unit on a node that can never fit the whole unit. The `World` is the
//! simulated cluster.

use std::collections::{BTreeMap, BTreeSet};

use crate::sim::engine::{DecisionTime, Strategy};
use crate::sim::job::Amounts;
use crate::sim::world::{JobId, World, WorldEvent};

/// How long a job holds resources without starting, and which job gets the next offer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HoardingPolicy {
    /// The job holds its resources without a time limit. The offers go to the jobs in random order.
    Endless,
    /// The job releases everything if it is still waiting this many microseconds after its first allocation. It then
    /// declines offers for a random back-off, which doubles with each failure.
    Timeout(u64),
    /// The job holds its resources without a time limit. The oldest job gets all offers first, and newer jobs get the
    /// rest.
    OldestFirst,
}

/// The purpose of a timer.
#[derive(Debug, Clone, Copy)]
enum Timer {
    /// The job has decided on the offer of this node.
    Answer(JobId, u32),
    /// The job releases its resources. The number is the job's `failures` when the timer was set. If `failures` has
    /// changed since, the job has already released those resources, and the timer does nothing.
    Timeout(JobId, u32),
    /// The back-off has expired, and the job accepts offers again.
    Return(JobId),
    /// All events at the current virtual time have been handled, so the next offers can be made.
    Offer,
}

/// The state of a waiting job. (Mesos calls the receiver of offers a framework.)
#[derive(Debug, Clone, Copy, Default)]
struct Framework {
    /// Number of offers on which the job has not decided yet.
    open_offers: u32,
    /// Whether the job holds any resources.
    holds_resources: bool,
    /// Number of times that the job has released its resources.
    failures: u32,
    /// Whether the job is currently declining offers.
    is_backing_off: bool,
}

/// The strategy with its state.
pub struct Hoarding {
    policy: HoardingPolicy,
    time: DecisionTime,
    /// The jobs that have not started all their units.
    waiting: BTreeMap<JobId, Framework>,
    /// Nodes with an offer on which a job has not decided yet.
    offered: BTreeSet<u32>,
    /// The purpose of each timer, indexed by timer number.
    timers: Vec<Timer>,
    /// Whether a [`Timer::Offer`] is set. It fires after all other events with the same virtual time, so that jobs
    /// which arrive together take turns at getting offers.
    offer_is_due: bool,
}

impl Hoarding {
    /// Creates the strategy. `time` is how long a job takes to decide on an offer.
    pub fn new(policy: HoardingPolicy, time: DecisionTime) -> Hoarding {
        let waiting = BTreeMap::new();
        let offered = BTreeSet::new();
        let timers = Vec::new();
        Hoarding { policy, time, waiting, offered, timers, offer_is_due: false }
    }

    fn set_timer(&mut self, timer: Timer, at_us: u64, world: &mut World) {
        self.timers.push(timer);
        world.set_timer(at_us, self.timers.len() as u64 - 1);
    }

    fn handle_timer(&mut self, timer: Timer, world: &mut World) {
        match timer {
            Timer::Answer(job, node) => {
                self.offered.remove(&node);
                if let Some(framework) = self.waiting.get_mut(&job) {
                    framework.open_offers -= 1;
                }
                self.settle(job, world);
            }
            Timer::Timeout(job, failures) => {
                let is_current =
                    |framework: &&mut Framework| framework.failures == failures && framework.holds_resources;
                let Some(framework) = self.waiting.get_mut(&job).filter(is_current) else { return };
                framework.failures += 1;
                (framework.holds_resources, framework.is_backing_off) = (false, true);
                world.release_unstarted_units(job);
                world.decisions.give_backs += 1;
                let HoardingPolicy::Timeout(timeout_us) = self.policy else { return };
                let back_off = (timeout_us << failures.min(6)) as f64 * world.rng.between(0.5, 1.5);
                self.set_timer(Timer::Return(job), world.now_us() + back_off as u64, world);
            }
            Timer::Return(job) => {
                if let Some(framework) = self.waiting.get_mut(&job) {
                    framework.is_backing_off = false;
                }
            }
            Timer::Offer => {
                self.offer_is_due = false;
                self.offer(world);
            }
        }
    }

    /// Starts the units of a job, if the job has decided on all its offers and holds enough resources.
    fn settle(&mut self, job: JobId, world: &mut World) {
        let idle = self.waiting.get(&job).is_some_and(|framework| framework.open_offers == 0);
        if idle && world.settle(job) {
            self.waiting.remove(&job);
        }
    }

    /// Makes offers until no job can use the free resources that are left.
    fn offer(&mut self, world: &mut World) {
        loop {
            let mut order: Vec<JobId> =
                self.waiting.iter().filter(|(_, framework)| !framework.is_backing_off).map(|(job, _)| *job).collect();
            let oldest_first = self.policy == HoardingPolicy::OldestFirst;
            if !oldest_first {
                world.rng.shuffle(&mut order);
            }

            let mut any = false;
            for job in order {
                let mut offerable_nodes = self.offerable_nodes(world);
                if offerable_nodes.is_empty() {
                    return;
                }

                world.rng.shuffle(&mut offerable_nodes);
                for node in offerable_nodes {
                    if self.offer_node(job, node, world) {
                        any = true;
                        if !oldest_first {
                            // The next offer goes to another job.
                            break;
                        }
                    }
                }
            }

            if !any {
                return;
            }
        }
    }

    /// The nodes that have free resources and are not currently on offer to a job.
    fn offerable_nodes(&self, world: &World) -> Vec<u32> {
        let nodes = world.free().iter().enumerate().filter(|(_, free)| free.0 != Amounts::default().0);
        nodes.map(|(node, _)| node as u32).filter(|node| !self.offered.contains(node)).collect()
    }

    /// Offers a node to a job, which allocates the resources that it can use. Returns `false` if it can use none.
    fn offer_node(&mut self, job: JobId, node: u32, world: &mut World) -> bool {
        let Some(framework) = self.waiting.get(&job).copied() else { return false };
        let mut free = world.free()[node as usize];
        let mut wanted = Vec::new();
        let parts = &world.job(job).parts;
        for (unit, assigned_node, allocated_parts) in world.open_units(job) {
            if assigned_node.is_some_and(|assigned_node| assigned_node != node) {
                continue;
            }

            let mut count = 0;
            for part in &parts[allocated_parts..] {
                if !part.fits(&free) {
                    break;
                }
                free -= *part;
                count += 1;
            }

            if count == 0 {
                break;
            }
            wanted.push((unit, count));
        }

        for (unit, count) in &wanted {
            // The allocation cannot fail: the loop above has counted only parts that fit.
            let allocated = world.allocate(job, *unit, node, *count);
            debug_assert_eq!(allocated, Ok(()));
        }

        if wanted.is_empty() {
            return false;
        }

        let now_us = world.now_us();
        let first = !framework.holds_resources;
        if let Some(framework) = self.waiting.get_mut(&job) {
            framework.holds_resources = true;
            framework.open_offers += 1;
        }
        if let (HoardingPolicy::Timeout(after_us), true) = (self.policy, first) {
            self.set_timer(Timer::Timeout(job, framework.failures), now_us + after_us, world);
        }

        let cost_us = self.time.of(world.job(job).service, wanted.len());
        world.decisions.spend(0, cost_us);
        world.decisions.transactions += 1;
        if cost_us == 0 {
            if let Some(framework) = self.waiting.get_mut(&job) {
                framework.open_offers -= 1;
            }
            self.settle(job, world);
        } else {
            self.offered.insert(node);
            self.set_timer(Timer::Answer(job, node), now_us + cost_us, world);
        }

        true
    }
}

impl Strategy for Hoarding {
    fn name(&self) -> String {
        match self.policy {
            HoardingPolicy::Endless => "hoard".into(),
            HoardingPolicy::Timeout(_) => "hoard-timeout".into(),
            HoardingPolicy::OldestFirst => "hoard-oldest".into(),
        }
    }

    fn handle(&mut self, event: WorldEvent, world: &mut World) {
        match event {
            WorldEvent::Submitted(job) => drop(self.waiting.insert(job, Framework::default())),
            WorldEvent::Ended(..) => {}
            WorldEvent::Timer(number) => {
                let Some(timer) = self.timers.get(number as usize).copied() else { return };
                self.handle_timer(timer, world);
                if matches!(timer, Timer::Offer) {
                    return;
                }
            }
        }

        if !self.offer_is_due {
            self.offer_is_due = true;
            self.set_timer(Timer::Offer, world.now_us(), world);
        }
    }
}
