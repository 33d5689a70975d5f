//! Generates a mix of long-running services and batch jobs for the scheduling simulator. The proportions are those that
//! the Omega paper and the published Google trace report: most jobs are batch jobs, but services use most resources,
//! because they run much longer. Sizes and run times are heavy-tailed. The paper publishes no parameters, so those
//! below were chosen to give these proportions.
//!
//! Omega is Google's cluster scheduler (Schwarzkopf et al., EuroSys 2013). A job consists of identical *units* (pods).

use crate::sim::job::{Amounts, Job, SECOND_US, Workload};
use crate::sim::rng::Rng;

/// One job in this many is a service, so over 90% are batch jobs.
const SERVICE_EVERY: f64 = 16.0;

/// The distributions of run time and size for one type of job.
struct JobProfile {
    median_run_s: f64,
    /// Standard deviation of the logarithm of the run time.
    run_sigma: f64,
    max_run_s: f64,
    /// Exponent of the Pareto distribution of the number of units.
    units_alpha: f64,
    max_units: f64,
}

const BATCH: JobProfile =
    JobProfile { median_run_s: 120.0, run_sigma: 1.3, max_run_s: 4.0 * 3600.0, units_alpha: 1.1, max_units: 300.0 };
const SERVICE: JobProfile =
    JobProfile { median_run_s: 7_200.0, run_sigma: 1.0, max_run_s: 24.0 * 3600.0, units_alpha: 1.2, max_units: 100.0 };

/// A node has 32 CPUs and 128 GiB.
const NODE: Amounts = Amounts([32_000, 128 << 10, 0]);

/// Generates `jobs` jobs of independent units. They arrive at random (a Poisson process), one a second on average.
/// [`Workload::scaled_to_load`] can change that rate.
pub fn mix(nodes: u32, jobs: usize, seed: u64) -> Workload {
    let mut rng = Rng::new(seed);
    let mut at_s = 0.0;
    let mut all = Vec::with_capacity(jobs);
    for _ in 0..jobs {
        at_s += rng.exponential(1.0);
        let service = rng.unit() < 1.0 / SERVICE_EVERY;
        let JobProfile { median_run_s, run_sigma, max_run_s, units_alpha, max_units } =
            if service { SERVICE } else { BATCH };

        let cpu = rng.lognormal(if service { 1500.0 } else { 700.0 }, 0.7).clamp(100.0, 8_000.0);
        // A unit has 1 to 8 GiB per CPU.
        let memory = (cpu / 1000.0 * 1024.0 * 2.0f64.powf(rng.between(0.0, 3.0))).clamp(64.0, f64::from(32 << 10));
        all.push(Job {
            service,
            submit_us: (at_s * SECOND_US as f64) as u64,
            duration_us: (rng.lognormal(median_run_s, run_sigma).clamp(5.0, max_run_s) * SECOND_US as f64) as u64,
            parts: vec![Amounts([cpu as i64, memory as i64, 0])],
            count: rng.pareto(units_alpha, 1.0, max_units) as u32,
            min_count: 1,
        });
    }

    Workload {
        name: format!("{jobs} jobs, services and batch, {nodes} nodes"),
        nodes: vec![NODE; nodes as usize],
        jobs: all,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_jobs_are_batch_and_most_work_is_services() {
        let workload = mix(100, 20_000, 5);
        let work = |service: bool| -> f64 {
            let jobs = workload.jobs.iter().filter(|job| job.service == service);
            jobs.map(|job| job.unit().0[0] as f64 * f64::from(job.count) * job.duration_us as f64).sum()
        };

        let services = workload.jobs.iter().filter(|job| job.service).count();
        assert!((1_000..1_500).contains(&services), "{services}");
        let share = work(true) / (work(true) + work(false));
        assert!((0.55..0.95).contains(&share), "{share}");

        // The number of units is heavy-tailed: the largest 1% of batch jobs have more than 10% of all units.
        let mut counts: Vec<u32> = workload.jobs.iter().filter(|job| !job.service).map(|job| job.count).collect();
        counts.sort_unstable();
        let all = counts.iter().sum::<u32>();
        let top = counts[counts.len() * 99 / 100..].iter().sum::<u32>();
        assert!(top * 10 > all, "{top} of {all}");
    }
}
