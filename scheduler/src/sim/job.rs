//! The input of the scheduling simulator: a *workload* of jobs, and the nodes that they run on.

use std::ops::{Add, AddAssign, SubAssign};

/// Number of resources.
pub const RESOURCES: usize = 3;
/// Names of the resources, in the order of [`Amounts`].
pub const NAMES: [&str; RESOURCES] = ["cpu", "memory", "gpu"];
/// A second, in the simulator's unit of time.
pub const SECOND_US: u64 = 1_000_000;

/// An amount of each resource: CPU (millicores), memory (MiB), GPU (thousandths of a device).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Amounts(pub [i64; RESOURCES]);

impl Amounts {
    /// Whether `free` has at least these amounts of every resource.
    pub fn fits(&self, free: &Amounts) -> bool {
        self.0.iter().zip(&free.0).all(|(want, have)| want <= have)
    }

    /// These amounts, `count` times.
    #[must_use]
    pub fn times(self, count: i64) -> Amounts {
        Amounts(self.0.map(|amount| amount.saturating_mul(count)))
    }

    /// How many times these amounts fit into `free`, at most `limit`.
    pub fn count_fitting_into(&self, free: &Amounts, limit: usize) -> usize {
        let each = self.0.iter().zip(&free.0).filter(|(want, _)| **want > 0).map(|(want, have)| have.max(&0) / want);
        each.min().map_or(limit, |count| usize::try_from(count).unwrap_or(usize::MAX).min(limit))
    }
}

impl Add for Amounts {
    type Output = Amounts;
    fn add(mut self, other: Amounts) -> Amounts {
        self += other;
        self
    }
}

impl AddAssign for Amounts {
    fn add_assign(&mut self, other: Amounts) {
        self.0.iter_mut().zip(other.0).for_each(|(mine, other)| *mine += other);
    }
}

impl SubAssign for Amounts {
    fn sub_assign(&mut self, other: Amounts) {
        self.0.iter_mut().zip(other.0).for_each(|(mine, other)| *mine -= other);
    }
}

impl std::iter::Sum for Amounts {
    fn sum<I: Iterator<Item = Amounts>>(all: I) -> Amounts {
        all.fold(Amounts::default(), Add::add)
    }
}

/// Work that arrives at one time. A job consists of identical units (pods). Each unit has one or more parts
/// (containers), which must be on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    /// Whether the job is a service instead of a batch job. A service is long-running, and a scheduler may take more
    /// time to place it.
    pub service: bool,
    /// The arrival time, in microseconds.
    pub submit_us: u64,
    /// How long each unit runs, in microseconds.
    pub duration_us: u64,
    /// Each part's resource request. A strategy that places parts one by one does so in this order.
    pub parts: Vec<Amounts>,
    /// Number of units.
    pub count: u32,
    /// Number of units that must have a node before any of them starts: `count` for a rigid job (a gang), 1 for
    /// independent tasks.
    pub min_count: u32,
}

impl Job {
    /// The request of one unit.
    pub fn unit(&self) -> Amounts {
        self.parts.iter().copied().sum()
    }
}

/// Nodes, and the jobs that arrive there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Workload {
    /// Name of the workload, for titles.
    pub name: String,
    /// Capacity of each node.
    pub nodes: Vec<Amounts>,
    /// The jobs, in arrival order.
    pub jobs: Vec<Job>,
}

impl Workload {
    /// Capacity of all nodes together.
    pub fn capacity(&self) -> Amounts {
        self.nodes.iter().copied().sum()
    }

    /// When the last job arrives, in microseconds.
    pub fn last_submit_us(&self) -> u64 {
        self.jobs.last().map_or(0, |job| job.submit_us)
    }

    /// The offered load of each resource: the jobs' total work, divided by the work that the nodes could do until the
    /// last arrival. It is 0 for a resource that no node has.
    pub fn load(&self) -> [f64; RESOURCES] {
        let capacity = self.capacity();
        let time = self.last_submit_us().max(1) as f64;
        let mut work = [0.0; RESOURCES];
        for job in &self.jobs {
            let unit = job.unit();
            let amount = |index: usize| unit.0[index] as f64 * f64::from(job.count) * job.duration_us as f64;
            (0..RESOURCES).for_each(|index| work[index] += amount(index));
        }

        let share = |index: usize| match capacity.0[index] {
            ..=0 => 0.0,
            all => work[index] / (all as f64 * time),
        };
        std::array::from_fn(share)
    }

    /// Index of the resource with the highest load. Statistics that cover only one resource use this resource.
    pub fn main_resource(&self) -> usize {
        let load = self.load();
        (0..RESOURCES).max_by(|a, b| load[*a].total_cmp(&load[*b]).then(b.cmp(a))).unwrap_or(0)
    }

    /// Scales the arrival times so that the load of the main resource is `load`. The jobs stay the same otherwise.
    #[must_use]
    pub fn scaled_to_load(mut self, load: f64) -> Workload {
        let now = self.load()[self.main_resource()];
        if now > 0.0 && load > 0.0 {
            let stretch = now / load;
            for job in &mut self.jobs {
                job.submit_us = (job.submit_us as f64 * stretch) as u64;
            }
        }
        self
    }

    /// Removes the jobs that do not fit on the empty cluster, and returns their number.
    pub fn drop_oversized_jobs(&mut self) -> usize {
        let before = self.jobs.len();
        self.jobs.retain(|job| {
            let unit = job.unit();
            let mut left = job.count as usize;
            self.nodes.iter().any(|node| {
                left -= unit.count_fitting_into(node, left);
                left == 0
            })
        });
        before - self.jobs.len()
    }
}
