//! A simulated scheduling strategy that places pods and whole gangs atomically, using [`Core`], the real scheduler's
//! node selection engine. There is one scheduler with a simple queue.
//!
//! A simulated *job* consists of identical *units* (pods). A *gang* is a set of units that must start together. An
//! *open* unit has no node yet. The *world* is the simulated cluster, and *decision time* is the virtual time that a
//! placement takes.

use std::collections::{HashMap, VecDeque};

use super::Options;
use super::objects::{node_info, pod_info};
use crate::plan::{Core, Event, PodId, PodInfo};
use crate::sim::engine::{DecisionTime, Strategy};
use crate::sim::job::{Amounts, Workload};
use crate::sim::world::{JobId, World, WorldEvent};

/// The rule that chooses the next job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// The oldest job. While it does not fit, all others wait.
    Strict,
    /// The oldest job that fits, so newer jobs may overtake older ones.
    Backfill,
}

/// The strategy with its state.
pub struct Atomic {
    order: Order,
    time: DecisionTime,
    core: Core,
    waiting: VecDeque<JobId>,
    /// The job whose decision time is still running. Its resources are already allocated, and it starts once that time
    /// has elapsed.
    binding: Option<JobId>,
}

impl Atomic {
    /// Creates the strategy for the workload's nodes.
    pub fn new(workload: &Workload, order: Order, options: Options) -> Atomic {
        let mut core = Core::new(options.profile);
        for (node, amounts) in workload.nodes.iter().enumerate() {
            core.apply(Event::Node(node_info(node as u32, *amounts)));
        }
        Atomic { order, time: options.time, core, waiting: VecDeque::new(), binding: None }
    }

    /// Places waiting jobs until no more fit, or until a placement needs decision time.
    fn place_waiting(&mut self, world: &mut World) {
        // For each unit size: the smallest number of open units among the jobs that did not fit in this round. Jobs
        // with as many open units or more do not fit either.
        let mut failed: HashMap<Amounts, u32> = HashMap::new();
        let mut index = 0;
        while self.binding.is_none() && index < self.waiting.len() {
            let job = self.waiting[index];
            let unit = world.job(job).unit();
            let open = world.open_units(job).count() as u32;
            let hopeless = failed.get(&unit).is_some_and(|least| open >= *least);
            if !hopeless && self.place(job, world) {
                if world.open_units(job).next().is_none() {
                    self.waiting.remove(index);
                }
                continue;
            }

            if self.order == Order::Strict {
                return;
            }

            failed.entry(unit).and_modify(|least| *least = (*least).min(open)).or_insert(open);
            index += 1;
        }
    }

    /// Places as many units of the job as must start together, and more if they fit. Returns `false` if it placed no
    /// unit.
    fn place(&mut self, job: JobId, world: &mut World) -> bool {
        let spec = world.job(job).clone();
        let missing = spec.min_count.saturating_sub(world.placed_count(job)).max(1) as usize;
        if !spec.unit().times(missing as i64).fits(&world.free_total()) {
            return false;
        }

        let open: Vec<u32> = world.open_units(job).map(|(unit, ..)| unit).collect();
        let mut template: Option<PodInfo> = None;
        let mut placed: Vec<(u32, PodId, u32)> = Vec::new();
        for unit in open {
            let info = pod_info(job, &spec, unit, "sim", template.as_ref());
            template.get_or_insert_with(|| info.clone());
            let Some(pod) = self.core.upsert_pod(info) else { continue };
            match self.core.decide(pod) {
                Some(node) => {
                    self.core.assume(pod, node);
                    placed.push((unit, pod, node));
                }
                None => {
                    self.core.remove_pod(&format!("{job}-{unit}"));
                    break;
                }
            }
        }

        if placed.len() < missing {
            for (unit, ..) in placed {
                self.core.remove_pod(&format!("{job}-{unit}"));
            }
            return false;
        }

        let cost_us = self.time.of(spec.service, placed.len());
        world.decisions.spend(0, cost_us);
        world.decisions.transactions += 1;
        for (unit, _, node) in placed {
            // The allocation cannot fail: the core has the same nodes as the world, and no other scheduler places
            // units.
            let allocated = world.allocate_unit(job, unit, node);
            debug_assert_eq!(allocated, Ok(()));
        }

        if cost_us == 0 {
            world.settle(job);
        } else {
            self.binding = Some(job);
            world.set_timer(world.now_us() + cost_us, 0);
        }

        true
    }
}

impl Strategy for Atomic {
    fn name(&self) -> String {
        match self.order {
            Order::Strict => "atomic-fcfs".into(),
            Order::Backfill => "atomic-backfill".into(),
        }
    }

    fn handle(&mut self, event: WorldEvent, world: &mut World) {
        match event {
            WorldEvent::Submitted(job) => self.waiting.push_back(job),
            WorldEvent::Ended(job, unit) => self.core.remove_pod(&format!("{job}-{unit}")),
            WorldEvent::Timer(_) => {
                if let Some(job) = self.binding.take() {
                    world.settle(job);
                }
            }
        }

        self.place_waiting(world);
    }
}
