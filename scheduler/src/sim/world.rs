//! The simulated cluster in virtual time: its nodes, the jobs' allocations on them, and a record of capacity usage.
//!
//! A *job* consists of identical *units* (pods), and a unit consists of *parts* (containers), which must share a node.
//! The scheduling strategy under test allocates resources for the parts. A unit is *placed* when all its parts have
//! resources, and starts when enough units of its job are placed. Until then its resources are *held*: allocated but
//! idle. Resources released before the unit starts count as *wasted*.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::job::{Amounts, Job, RESOURCES, Workload};
use super::rng::Rng;

/// Index of a job in the workload.
pub type JobId = u32;

/// An event that the strategy has to handle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorldEvent {
    /// A job has arrived.
    Submitted(JobId),
    /// The unit with this index has run to completion, and its resources are free.
    Ended(JobId, u32),
    /// A timer has expired. The strategy chose the number when it set the timer.
    Timer(u64),
}

/// Why an allocation failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AllocationError {
    /// The node has insufficient free resources.
    #[error("the node has no room")]
    NoRoom,
    /// The unit's first part is on another node, and all parts must be on one.
    #[error("the unit's first part is on another node")]
    Elsewhere,
    /// The unit is running, has finished, or has already allocated resources for all its parts.
    #[error("the unit claims nothing any more")]
    NotOpen,
}

/// The state of a unit.
#[derive(Debug, Clone)]
enum Unit {
    /// The unit has not started. `since` holds each part's allocation time, in microseconds.
    Open { node: u32, since: Vec<u64> },
    /// The unit has been running since this time, in microseconds.
    Running { node: u32, since: u64 },
    /// The unit has finished.
    Done,
}

/// The state of a job.
#[derive(Debug, Clone)]
struct Progress {
    units: Vec<Unit>,
    /// Number of units that have resources for all their parts, but have not started.
    placed: u32,
    started: u32,
    ended: u32,
    /// Time when the job's last unit started, in microseconds. `None` until all units have started.
    complete_us: Option<u64>,
}

/// An amount of each resource multiplied by microseconds, as an exact integer.
pub type Integral = [i128; RESOURCES];

/// How the capacity was used. The four fields add up to the capacity multiplied by the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CapacityUsage {
    /// Used by running units.
    pub useful: Integral,
    /// Held by units before they started, or still held at the end.
    pub held: Integral,
    /// Held, and released before the unit started.
    pub wasted: Integral,
    /// Free. This comes from the nodes' free amounts and not from the other three fields, so tests can check the sum of
    /// all four.
    pub free: Integral,
}

/// How long decisions took, and how many had conflicts.
#[derive(Debug, Clone, Default)]
pub struct Decisions {
    /// Time that each scheduler has spent deciding, in microseconds.
    pub busy_us: Vec<u64>,
    /// Decision time spent on placement proposals that were rejected entirely, in microseconds.
    pub lost_us: u64,
    /// Number of proposals that placed at least one unit, or tried to.
    pub transactions: u64,
    /// The number of proposals with at least one rejected unit: first for batch jobs, then for long-running services.
    pub conflicts: [u64; 2],
    /// Number of rejected units.
    pub refused_units: u64,
    /// Number of times that a job released the resources that it held.
    pub give_backs: u64,
}

impl Decisions {
    /// Adds time that a scheduler has spent on a decision.
    pub fn spend(&mut self, scheduler: usize, time_us: u64) {
        if self.busy_us.len() <= scheduler {
            self.busy_us.resize(scheduler + 1, 0);
        }
        self.busy_us[scheduler] += time_us;
    }
}

/// Usage of the most loaded resource over time, averaged over intervals of equal length.
#[derive(Debug, Clone)]
struct Series {
    width_us: u64,
    /// For each interval: the amount that running units used and the amount that was held, each multiplied by
    /// microseconds.
    sums: Vec<[i128; 2]>,
}

impl Series {
    fn add(&mut self, from: u64, to: u64, amounts: [i64; 2]) {
        let mut at = from;
        while at < to {
            let bucket = (at / self.width_us) as usize;
            let end = to.min((bucket as u64 + 1) * self.width_us);
            if let Some(sums) = self.sums.get_mut(bucket) {
                sums.iter_mut()
                    .zip(amounts)
                    .for_each(|(sum, amount)| *sum += i128::from(amount) * i128::from(end - at));
            }
            at = end;
        }
    }
}

/// The simulated cluster with its jobs, at the current virtual time.
pub struct World {
    jobs: Vec<Job>,
    progress: Vec<Progress>,
    capacity: Amounts,
    free: Vec<Amounts>,
    version: Vec<u64>,
    now_us: u64,
    events: BinaryHeap<Reverse<(u64, u64, WorldEvent)>>,
    event_sequence: u64,
    free_total: Amounts,
    held_total: Amounts,
    running_total: Amounts,
    account: CapacityUsage,
    main: usize,
    series: Series,
    last_progress_us: u64,
    /// Statistics about the decisions. The strategies update them.
    pub decisions: Decisions,
    /// Random numbers for the strategy.
    pub rng: Rng,
}

impl World {
    /// The cluster at the beginning of a workload. `intervals` is the number of equal intervals until `end_us` for
    /// which [`World::series`] records means.
    pub fn new(workload: &Workload, seed: u64, end_us: u64, intervals: usize) -> World {
        let progress = workload.jobs.iter().map(|job| Progress {
            units: vec![Unit::Open { node: 0, since: Vec::new() }; job.count as usize],
            placed: 0,
            started: 0,
            ended: 0,
            complete_us: None,
        });

        let width_us = (end_us / intervals.max(1) as u64).max(1);
        let mut world = World {
            progress: progress.collect(),
            jobs: workload.jobs.clone(),
            capacity: workload.capacity(),
            free: workload.nodes.clone(),
            version: vec![0; workload.nodes.len()],
            now_us: 0,
            events: BinaryHeap::new(),
            event_sequence: 0,
            free_total: workload.capacity(),
            held_total: Amounts::default(),
            running_total: Amounts::default(),
            account: CapacityUsage::default(),
            main: workload.main_resource(),
            series: Series { width_us, sums: vec![[0; 2]; intervals] },
            last_progress_us: 0,
            decisions: Decisions::default(),
            rng: Rng::new(seed),
        };
        for (id, job) in workload.jobs.iter().enumerate() {
            world.push(job.submit_us, WorldEvent::Submitted(id as JobId));
        }

        world
    }

    // --------------------------------------------------------------------------------------------------------- time

    /// The current virtual time, in microseconds.
    pub fn now_us(&self) -> u64 {
        self.now_us
    }

    /// Sets a timer: the strategy gets an event with `number` at that time, or at once if the time has passed.
    pub fn set_timer(&mut self, at_us: u64, number: u64) {
        self.push(at_us.max(self.now_us), WorldEvent::Timer(number));
    }

    fn push(&mut self, at_us: u64, event: WorldEvent) {
        self.event_sequence += 1;
        self.events.push(Reverse((at_us, self.event_sequence, event)));
    }

    /// Advances the time to the next event and returns the event. If no event is due by `end_us`, advances the time to
    /// `end_us` and returns `None`.
    pub fn next(&mut self, end_us: u64) -> Option<WorldEvent> {
        let due = self.events.peek().is_some_and(|Reverse((at, ..))| *at <= end_us);
        let Some(Reverse((at_us, _, event))) = self.events.pop().filter(|_| due) else {
            self.advance(end_us);
            return None;
        };

        self.advance(at_us);
        if let WorldEvent::Ended(job, unit) = event {
            self.end(job, unit);
        }
        Some(event)
    }

    fn advance(&mut self, to_us: u64) {
        let time = to_us.saturating_sub(self.now_us);
        add(&mut self.account.free, self.free_total, time);
        let running = self.running_total.0[self.main];
        let held = self.held_total.0[self.main];
        self.series.add(self.now_us, to_us, [running, held]);
        self.now_us = self.now_us.max(to_us);
    }

    // -------------------------------------------------------------------------------------------------------- reading

    /// The job with this id.
    pub fn job(&self, job: JobId) -> &Job {
        &self.jobs[job as usize]
    }

    /// Free amounts, by node.
    pub fn free(&self) -> &[Amounts] {
        &self.free
    }

    /// Free amounts of all nodes together.
    pub fn free_total(&self) -> Amounts {
        self.free_total
    }

    /// A version that increases whenever the node's free resources change.
    pub fn version(&self, node: u32) -> u64 {
        self.version[node as usize]
    }

    /// The units that still lack resources for some of their parts. Each item has the unit's index, the node of its
    /// first part (`None` if no part has resources yet), and the number of parts that have resources.
    pub fn open_units(&self, job: JobId) -> impl Iterator<Item = (u32, Option<u32>, usize)> + '_ {
        let parts = self.job(job).parts.len();
        self.progress[job as usize].units.iter().enumerate().filter_map(move |(id, unit)| match unit {
            Unit::Open { node, since } if since.len() < parts => {
                Some((id as u32, (!since.is_empty()).then_some(*node), since.len()))
            }
            _ => None,
        })
    }

    /// Number of units that have started, or have resources for all their parts.
    pub fn placed_count(&self, job: JobId) -> u32 {
        let progress = &self.progress[job as usize];
        progress.placed + progress.started
    }

    /// Whether all units of the job have started.
    pub fn is_complete(&self, job: JobId) -> bool {
        self.progress[job as usize].complete_us.is_some()
    }

    /// Time when the job's last unit started, in microseconds. `None` until all units have started.
    pub fn complete_us(&self, job: JobId) -> Option<u64> {
        self.progress[job as usize].complete_us
    }

    /// Whether all units of the job have finished.
    pub fn is_finished(&self, job: JobId) -> bool {
        self.progress[job as usize].ended == self.job(job).count
    }

    /// When a unit last started or finished, in microseconds.
    pub fn last_progress_us(&self) -> u64 {
        self.last_progress_us
    }

    /// Whether no unit runs.
    pub fn is_idle(&self) -> bool {
        self.running_total == Amounts::default()
    }

    /// Usage of the most loaded resource over time. For each interval: its midpoint in seconds, the share of the
    /// capacity that running units used, and the share that was held.
    pub fn series(&self) -> Vec<(f64, [f64; 2])> {
        let width_us = self.series.width_us as f64;
        let capacity_time = self.capacity.0[self.main].max(1) as f64 * width_us;
        let middle = |index: usize| (index as f64 + 0.5) * width_us / 1e6;
        let intervals = self.series.sums.iter().enumerate();
        intervals.map(|(index, sums)| (middle(index), sums.map(|sum| sum as f64 / capacity_time))).collect()
    }

    // --------------------------------------------------------------------------------------------------- allocations

    /// Allocates resources on a node for the next `parts` parts of a unit.
    ///
    /// # Errors
    /// When the node has insufficient free resources, or the unit cannot allocate resources there. The state is then
    /// unchanged.
    pub fn allocate(&mut self, job: JobId, unit: u32, node: u32, parts: usize) -> Result<(), AllocationError> {
        let all_parts = &self.jobs[job as usize].parts;
        let now_us = self.now_us;
        let progress = &mut self.progress[job as usize];
        let Some(Unit::Open { node: place, since }) = progress.units.get_mut(unit as usize) else {
            return Err(AllocationError::NotOpen);
        };

        let request = all_parts.get(since.len()..since.len() + parts).filter(|request| !request.is_empty());
        let request: Amounts = request.ok_or(AllocationError::NotOpen)?.iter().copied().sum();
        if !since.is_empty() && *place != node {
            return Err(AllocationError::Elsewhere);
        }

        let free = self.free.get_mut(node as usize).ok_or(AllocationError::NoRoom)?;
        if !request.fits(free) {
            return Err(AllocationError::NoRoom);
        }

        *place = node;
        since.extend(std::iter::repeat_n(now_us, parts));
        progress.placed += u32::from(since.len() == all_parts.len());
        *free -= request;
        self.free_total -= request;
        self.held_total += request;
        self.version[node as usize] += 1;
        Ok(())
    }

    /// Allocates resources on a node for a whole unit.
    ///
    /// # Errors
    /// As [`World::allocate`].
    pub fn allocate_unit(&mut self, job: JobId, unit: u32, node: u32) -> Result<(), AllocationError> {
        self.allocate(job, unit, node, self.jobs[job as usize].parts.len())
    }

    /// Starts all placed units of the job, if they and the units that have started reach the job's minimum count.
    /// Returns `true` if all units of the job have started.
    pub fn settle(&mut self, job: JobId) -> bool {
        let id = job as usize;
        if self.progress[id].placed + self.progress[id].started >= self.jobs[id].min_count
            && self.progress[id].placed > 0
        {
            for unit in 0..self.jobs[id].count {
                self.start(job, unit);
            }
            self.last_progress_us = self.now_us;
        }

        self.is_complete(job)
    }

    fn start(&mut self, job: JobId, unit: u32) {
        let spec = &self.jobs[job as usize];
        let now_us = self.now_us;
        let progress = &mut self.progress[job as usize];
        let slot = &mut progress.units[unit as usize];
        let Unit::Open { node, since } = slot else { return };
        if since.len() < spec.parts.len() {
            return;
        }
        for (part, since) in spec.parts.iter().zip(since.iter()) {
            add(&mut self.account.held, *part, now_us - since);
        }

        *slot = Unit::Running { node: *node, since: now_us };
        progress.placed -= 1;
        progress.started += 1;
        if progress.started == spec.count {
            progress.complete_us = Some(now_us);
        }

        let amounts = spec.unit();
        let end_us = now_us + spec.duration_us;
        self.held_total -= amounts;
        self.running_total += amounts;
        self.push(end_us, WorldEvent::Ended(job, unit));
    }

    fn end(&mut self, job: JobId, unit: u32) {
        let amounts = self.jobs[job as usize].unit();
        let progress = &mut self.progress[job as usize];
        let slot = &mut progress.units[unit as usize];
        let Unit::Running { node, since } = *slot else { return };
        add(&mut self.account.useful, amounts, self.now_us - since);
        *slot = Unit::Done;
        progress.ended += 1;
        self.running_total -= amounts;
        self.return_to(node, amounts);
        self.last_progress_us = self.now_us;
    }

    fn return_to(&mut self, node: u32, amounts: Amounts) {
        self.free[node as usize] += amounts;
        self.free_total += amounts;
        self.version[node as usize] += 1;
    }

    /// Releases all resources of the job's units that have not started. Returns `false` if those units held nothing.
    pub fn release_unstarted_units(&mut self, job: JobId) -> bool {
        let mut any = false;
        for unit in 0..self.jobs[job as usize].count {
            let parts = &self.jobs[job as usize].parts;
            let progress = &mut self.progress[job as usize];
            let Unit::Open { node, since } = &mut progress.units[unit as usize] else { continue };
            if since.is_empty() {
                continue;
            }

            any = true;
            progress.placed -= u32::from(since.len() == parts.len());
            let mut amounts = Amounts::default();
            for (part, since) in parts.iter().zip(since.drain(..)) {
                amounts += *part;
                add(&mut self.account.wasted, *part, self.now_us - since);
            }

            let node = *node;
            self.held_total -= amounts;
            self.return_to(node, amounts);
        }

        any
    }

    // ------------------------------------------------------------------------------------------------------- account

    /// Capacity usage so far, including the units that are currently running or holding resources.
    pub fn account(&self) -> CapacityUsage {
        let mut account = self.account;
        for (job, progress) in self.jobs.iter().zip(&self.progress) {
            for unit in &progress.units {
                match unit {
                    Unit::Open { since, .. } => {
                        for (part, since) in job.parts.iter().zip(since) {
                            add(&mut account.held, *part, self.now_us - since);
                        }
                    }
                    Unit::Running { since, .. } => add(&mut account.useful, job.unit(), self.now_us - since),
                    Unit::Done => {}
                }
            }
        }

        account
    }

    /// Checks that the nodes' free amounts agree with the resources that the units use or hold now.
    ///
    /// # Errors
    /// When a node is overcommitted, or the sums differ. The message says which.
    pub fn check(&self) -> Result<(), String> {
        let mut used = vec![Amounts::default(); self.free.len()];
        for (job, progress) in self.jobs.iter().zip(&self.progress) {
            for unit in &progress.units {
                match unit {
                    Unit::Open { node, since } => {
                        used[*node as usize] += job.parts[..since.len()].iter().copied().sum();
                    }
                    Unit::Running { node, .. } => used[*node as usize] += job.unit(),
                    Unit::Done => {}
                }
            }
        }

        for (node, (free, used)) in self.free.iter().zip(&used).enumerate() {
            if free.0.iter().any(|amount| *amount < 0) {
                return Err(format!("node {node} is overcommitted: free is {:?}, taken {:?}", free.0, used.0));
            }
        }

        let all = used.into_iter().sum::<Amounts>();
        let free = self.free.iter().copied().sum::<Amounts>();
        if free != self.free_total || all != self.held_total + self.running_total || all + free != self.capacity {
            return Err(format!("sums differ: taken {:?}, free {:?}, capacity {:?}", all.0, free.0, self.capacity.0));
        }
        Ok(())
    }
}

fn add(integral: &mut Integral, amounts: Amounts, time_us: u64) {
    for (sum, amount) in integral.iter_mut().zip(amounts.0) {
        *sum += i128::from(amount) * i128::from(time_us);
    }
}
