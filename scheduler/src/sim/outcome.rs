//! The statistics of one run of the scheduling simulator, for tables, charts and JSON.
//!
//! A simulated *job* consists of identical *units* (pods), and is either a batch job or a long-running *service*. A
//! unit *holds* resources on a node while it waits for the rest of its job. A transaction has a *conflict* if the
//! cluster rejects a unit because its node has changed since the decision.

use serde::Serialize;

use super::job::{NAMES, RESOURCES, Workload};
use super::world::{CapacityUsage, World};

/// Waiting times in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize)]
pub struct Wait {
    /// Mean.
    pub mean_s: f64,
    /// Median.
    pub p50_s: f64,
    /// 95th percentile.
    pub p95_s: f64,
}

impl Wait {
    /// Computes the statistics from the waiting time of each job, in seconds.
    pub fn of(mut waits: Vec<f64>) -> Wait {
        waits.sort_unstable_by(f64::total_cmp);
        let percentile = |share: f64| {
            let rank = (share * waits.len() as f64).ceil() as usize;
            waits.get(rank.saturating_sub(1)).copied().unwrap_or(0.0)
        };
        let mean_s = waits.iter().sum::<f64>() / waits.len().max(1) as f64;
        Wait { mean_s, p50_s: percentile(0.5), p95_s: percentile(0.95) }
    }
}

/// How one resource was used over the whole run. Each field is a fraction of the capacity integrated over time, and the
/// four add up to 1.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize)]
pub struct Shares {
    /// Used by running units.
    pub useful: f64,
    /// Held by units that had not started yet.
    pub held: f64,
    /// Held, and released before the unit started.
    pub wasted: f64,
    /// Free.
    pub free: f64,
}

impl Shares {
    fn of(account: &CapacityUsage, resource: usize) -> Shares {
        let parts = [account.useful, account.held, account.wasted, account.free].map(|part| part[resource]);
        let all = parts.iter().sum::<i128>().max(1) as f64;
        let [useful, held, wasted, free] = parts.map(|part| part as f64 / all);
        Shares { useful, held, wasted, free }
    }
}

/// The statistics of one run.
#[derive(Debug, Clone, Serialize)]
pub struct Outcome {
    /// Name of the strategy.
    pub strategy: String,
    /// Elapsed virtual time, in seconds.
    pub time_s: f64,
    /// Number of jobs that arrived.
    pub jobs: usize,
    /// Number of jobs whose units have all started.
    pub started: usize,
    /// Number of jobs whose units have all finished.
    pub finished: usize,
    /// The time when a unit last started or finished, in seconds. Only set if the run ended stuck: jobs were still
    /// waiting, and nothing was running.
    pub stuck_since_s: Option<f64>,
    /// The resource with the highest load.
    pub main_resource: &'static str,
    /// How the main resource was used.
    pub shares: Shares,
    /// How each resource was used, in the order of [`NAMES`].
    pub shares_by_resource: [Shares; RESOURCES],
    /// Time from a job's arrival until all its units have started. Jobs that are still pending contribute their wait so
    /// far.
    pub wait: Wait,
    /// Number of transactions with a conflict, divided by the number of started jobs. A value of 1 means that a job
    /// needed two decisions on average.
    pub conflict_fraction: f64,
    /// Like `conflict_fraction`, but only for services.
    pub conflict_fraction_service: f64,
    /// Number of transactions with a conflict, divided by the number of all transactions.
    pub conflict_share: f64,
    /// Number of rejected units.
    pub refused_units: u64,
    /// Number of times that a job released the resources that it held.
    pub give_backs: u64,
    /// The fraction of time spent on decisions, averaged over all schedulers. It can exceed 1 with the Mesos-style
    /// `hoard` strategies, where several jobs decide on resource offers concurrently but count as one scheduler.
    pub busyness: f64,
    /// Like `busyness`, but for each scheduler separately. If one scheduler handles only services, it comes first.
    pub busyness_by_scheduler: Vec<f64>,
    /// The fraction of decision time spent on proposals that were rejected entirely.
    pub decisions_lost: f64,
    /// Usage of the main resource over time. Each entry has the midpoint of an interval in seconds, the share that
    /// running units used, and the share that was held.
    pub series: Vec<(f64, [f64; 2])>,
}

impl Outcome {
    /// Computes the statistics at the end of a run.
    pub fn of(strategy: String, workload: &Workload, world: &World) -> Outcome {
        let now_us = world.now_us();
        let main = workload.main_resource();
        let arrived: Vec<u32> =
            (0..workload.jobs.len() as u32).filter(|job| world.job(*job).submit_us <= now_us).collect();
        let waits = arrived.iter().map(|job| {
            let until = world.complete_us(*job).unwrap_or(now_us);
            (until - world.job(*job).submit_us) as f64 / 1e6
        });

        let started = arrived.iter().filter(|job| world.is_complete(**job)).count();
        let services = arrived.iter().filter(|job| world.job(**job).service && world.is_complete(**job)).count();
        let account = world.account();
        let decisions = &world.decisions;
        let busy: Vec<f64> = decisions.busy_us.iter().map(|busy| *busy as f64 / now_us.max(1) as f64).collect();
        let ratio = |part: u64, all: u64| part as f64 / all.max(1) as f64;
        Outcome {
            strategy,
            time_s: now_us as f64 / 1e6,
            jobs: arrived.len(),
            started,
            finished: arrived.iter().filter(|job| world.is_finished(**job)).count(),
            stuck_since_s: (world.is_idle() && started < arrived.len()).then(|| world.last_progress_us() as f64 / 1e6),
            main_resource: NAMES[main],
            shares: Shares::of(&account, main),
            shares_by_resource: std::array::from_fn(|resource| Shares::of(&account, resource)),
            wait: Wait::of(waits.collect()),
            conflict_fraction: ratio(decisions.conflicts.iter().sum(), started as u64),
            conflict_fraction_service: ratio(decisions.conflicts[1], services as u64),
            conflict_share: ratio(decisions.conflicts.iter().sum(), decisions.transactions),
            refused_units: decisions.refused_units,
            give_backs: decisions.give_backs,
            busyness: busy.iter().sum::<f64>() / busy.len().max(1) as f64,
            busyness_by_scheduler: busy,
            decisions_lost: ratio(decisions.lost_us, decisions.busy_us.iter().sum()),
            series: world.series(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_by_nearest_rank() {
        let wait = Wait::of((1..=20).map(f64::from).collect());
        assert_eq!((wait.mean_s, wait.p50_s, wait.p95_s), (10.5, 10.0, 19.0));
        assert_eq!(Wait::of(Vec::new()), Wait::default());
        assert_eq!(Wait::of(vec![3.0]).p95_s, 3.0);
    }
}
