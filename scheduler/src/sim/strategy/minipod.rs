//! A simulated scheduling strategy: minipod's real scheduling queue, the [`Planner`]. Newer jobs that fit may overtake
//! older ones, but nodes are reserved for a job that has waited long.
//!
//! Several planners may run at once, each with its own view of the cluster. In each cycle, a planner reads its events
//! and proposes nodes for pods. After a simulated *decision time*, the pods that still fit are bound. The `World` is
//! the simulated cluster, and a *unit* is one pod of a job.

use super::Options;
use super::objects::{node_info, node_name, pod_info, unit_of};
use crate::plan::{BindOutcome, Binding, Event, Planner, PodInfo, Settings, Step};
use crate::sim::engine::{DecisionTime, Strategy};
use crate::sim::job::Workload;
use crate::sim::world::{JobId, World, WorldEvent};

/// While pods wait, the simulation calls a planner at least once in this many microseconds, so that the planner can
/// start and release node reservations.
const CHECK_US: u64 = 30_000_000;
/// A planner may request another call after a delay (for the next attempt of a gang, or a retry after a conflict). The
/// simulation respects delays up to this many microseconds. It ignores longer delays, because those calls would only
/// refresh the messages that explain why pods are pending.
const MAX_DELAY_US: u64 = 1_000_000;

/// Each scheduler has two timer numbers. `CYCLE_TIMER_BASE + index` starts its cycle, after all other events with the
/// same virtual time. `index` alone ends its decision time, or its wait for the next cycle.
const CYCLE_TIMER_BASE: u64 = 1 << 32;

/// A proposal whose result the planner does not know yet.
struct Proposal {
    bindings: Vec<Binding>,
    /// Whether all pods must be bound or none.
    together: bool,
    /// Decision time from the start of the cycle up to and including this proposal, in microseconds.
    cost_us: u64,
}

/// One of the schedulers, with its planner.
struct Scheduler {
    planner: Planner,
    /// Events that arrived while the scheduler was deciding.
    inbox: Vec<Event>,
    /// The results of the last cycle. They are committed when the decision time is over.
    proposals: Vec<Proposal>,
    /// When the decision time or the wait for the next cycle elapses, in microseconds.
    due_us: Option<u64>,
    /// Number of the scheduler's pods without a node.
    waiting: usize,
    /// The job that the scheduler handled last.
    last_job: Option<JobId>,
    /// Whether a timer for the scheduler's cycle is set. The cycle comes after all other events with the same virtual
    /// time, because a job's pods finish together and the planner should see all their deletions.
    is_cycle_scheduled: bool,
}

/// The strategy with its state.
pub struct Minipod {
    schedulers: Vec<Scheduler>,
    time: DecisionTime,
}

impl Minipod {
    /// Creates the strategy for the workload's nodes.
    pub fn new(workload: &Workload, options: Options) -> Minipod {
        let all = options.schedulers.max(1);
        let schedulers = (0..all).map(|index| {
            let mut planner = Planner::new(Settings {
                name: scheduler_name(index),
                shard: (0, 1),
                profile: options.profile,
                reserve_after_ms: options.reserve_after_ms,
            });
            for (node, amounts) in workload.nodes.iter().enumerate() {
                planner.observe(Event::Node(node_info(node as u32, *amounts)));
            }

            let inbox = Vec::new();
            let proposals = Vec::new();
            Scheduler { planner, inbox, proposals, due_us: None, waiting: 0, last_job: None, is_cycle_scheduled: false }
        });
        Minipod { schedulers: schedulers.collect(), time: options.time }
    }

    /// Sends an event to all schedulers, because each one knows the whole cluster.
    fn broadcast(&mut self, event: &Event) {
        for scheduler in &mut self.schedulers {
            scheduler.inbox.push(event.clone());
        }
    }

    /// Creates the pods of a job. Jobs are assigned to the schedulers round-robin.
    fn submit(&mut self, job: JobId, world: &World) {
        let index = job as usize % self.schedulers.len();
        let spec = world.job(job);
        let mut template: Option<PodInfo> = None;
        for unit in 0..spec.count {
            let info = pod_info(job, spec, unit, &scheduler_name(index), template.as_ref());
            template.get_or_insert_with(|| info.clone());
            self.broadcast(&Event::Pod(info));
        }
        self.schedulers[index].waiting += spec.count as usize;
    }

    /// Starts a scheduler's cycle, unless it is still deciding.
    fn start_cycle(&mut self, index: usize, world: &mut World) {
        let scheduler = &mut self.schedulers[index];
        if !scheduler.proposals.is_empty() {
            return;
        }
        for event in scheduler.inbox.drain(..) {
            scheduler.planner.observe(event);
        }

        let now_ms = (world.now_us() / 1000) as i64;
        let mut cost_us = 0;
        loop {
            for step in scheduler.planner.plan(now_ms, 1) {
                let (bindings, together) = match step {
                    Step::Bind(bindings) => (bindings, false),
                    Step::BindAll(bindings) => (bindings, true),
                    Step::Evict(_) | Step::Report(_) => continue,
                };

                let first = bindings.first().and_then(|binding| unit_of(&binding.uid));
                let service = first.is_some_and(|(job, _)| world.job(job).service);

                // The planner returns the pods of a job one after the other. The per-job decision time is charged only
                // for the first of them.
                let job = first.map(|(job, _)| job);
                let is_same_job = scheduler.last_job == job;
                scheduler.last_job = job;

                let full_cost_us = self.time.of(service, bindings.len());
                cost_us += if is_same_job { full_cost_us - self.time.of(service, 0) } else { full_cost_us };
                scheduler.proposals.push(Proposal { bindings, together, cost_us });
            }

            // Pods that fit nowhere take no virtual time, so the scheduler goes on to the next pod.
            if !scheduler.proposals.is_empty() || scheduler.planner.due_ms(now_ms).is_none_or(|due| due > now_ms) {
                break;
            }
        }

        world.decisions.spend(index, cost_us);
        if !scheduler.proposals.is_empty() {
            self.set_wakeup(index, world.now_us() + cost_us, world);
        } else if scheduler.waiting > 0 {
            let due_us = scheduler.planner.due_ms(now_ms).map(|due| due.max(0).unsigned_abs().saturating_mul(1000));
            let short = due_us.filter(|due| *due <= world.now_us() + MAX_DELAY_US);
            self.set_wakeup(index, short.unwrap_or(world.now_us() + CHECK_US), world);
        }
    }

    /// Sets the timer for the scheduler's next cycle or for the end of its decision time.
    fn set_wakeup(&mut self, index: usize, due_us: u64, world: &mut World) {
        let scheduler = &mut self.schedulers[index];
        let sooner = scheduler.due_us.is_none_or(|known| due_us < known || known <= world.now_us());
        if sooner || !scheduler.proposals.is_empty() {
            scheduler.due_us = Some(due_us);
            world.set_timer(due_us, index as u64);
        }
    }

    /// Binds the pods of the scheduler's proposals.
    fn commit(&mut self, index: usize, world: &mut World) {
        for proposal in std::mem::take(&mut self.schedulers[index].proposals) {
            let outcomes = transact(&proposal, world);
            let refused = outcomes.iter().filter(|bound| !**bound).count() as u64;
            let jobs = proposal.bindings.iter().filter_map(|binding| unit_of(&binding.uid));
            let mut jobs: Vec<JobId> = jobs.map(|(job, _)| job).collect();
            jobs.dedup();

            let service = jobs.first().is_some_and(|job| world.job(*job).service);
            let decisions = &mut world.decisions;
            decisions.transactions += 1;
            decisions.conflicts[usize::from(service)] += u64::from(refused > 0);
            decisions.refused_units += refused;
            decisions.lost_us += if refused == outcomes.len() as u64 { proposal.cost_us } else { 0 };

            let now_ms = (world.now_us() / 1000) as i64;
            for (binding, bound) in proposal.bindings.iter().zip(outcomes) {
                let outcome = if bound { BindOutcome::Bound } else { BindOutcome::Refused };
                self.schedulers[index].planner.resolve(&binding.uid, outcome, now_ms);
                if bound {
                    self.confirm(index, binding);
                }
            }

            for job in jobs {
                world.settle(job);
            }
        }
    }

    /// Sends the binding to all schedulers, as the watch does.
    fn confirm(&mut self, index: usize, binding: &Binding) {
        let core = self.schedulers[index].planner.core();
        let Some(mut info) = core.pod_by_uid(&binding.uid).cloned() else { return };
        info.node = Some(binding.node.as_str().into());
        self.schedulers[index].waiting -= 1;
        self.broadcast(&Event::Pod(info));
    }
}

fn scheduler_name(index: usize) -> String {
    format!("scheduler-{index}")
}

/// Simulates the binding transaction, which rejects the pods that do not fit. With `proposal.together`, one such pod
/// fails the whole proposal. Returns whether each pod was bound.
fn transact(proposal: &Proposal, world: &mut World) -> Vec<bool> {
    let claims = proposal.bindings.iter().map(|binding| {
        let (job, unit) = unit_of(&binding.uid)?;
        let node = binding.node.strip_prefix(node_name(0).trim_end_matches('0'))?.parse().ok()?;
        world.allocate_unit(job, unit, node).ok().map(|()| job)
    });
    let claims: Vec<Option<JobId>> = claims.collect();

    if proposal.together && claims.iter().any(Option::is_none) {
        for job in claims.iter().flatten() {
            world.release_unstarted_units(*job);
        }
        return vec![false; claims.len()];
    }

    claims.iter().map(Option::is_some).collect()
}

impl Strategy for Minipod {
    fn name(&self) -> String {
        match self.schedulers.len() {
            1 => "minipod".into(),
            many => format!("minipod-{many}"),
        }
    }

    fn handle(&mut self, event: WorldEvent, world: &mut World) {
        match event {
            WorldEvent::Submitted(job) => self.submit(job, world),
            WorldEvent::Ended(job, unit) => self.broadcast(&Event::PodGone(format!("{job}-{unit}").into())),
            WorldEvent::Timer(number) if number >= CYCLE_TIMER_BASE => {
                let index = (number - CYCLE_TIMER_BASE) as usize;
                self.schedulers[index].is_cycle_scheduled = false;
                self.start_cycle(index, world);
                return;
            }
            WorldEvent::Timer(index) => {
                let index = index as usize;
                // Timers cannot be cancelled, so a scheduler may have several. Those that fire before `due_us` are
                // outdated.
                if self.schedulers[index].due_us.is_some_and(|due| due <= world.now_us()) {
                    self.commit(index, world);
                }
            }
        }

        for (index, scheduler) in self.schedulers.iter_mut().enumerate() {
            if !scheduler.is_cycle_scheduled && scheduler.proposals.is_empty() {
                scheduler.is_cycle_scheduled = true;
                world.set_timer(world.now_us(), CYCLE_TIMER_BASE + index as u64);
            }
        }
    }
}
