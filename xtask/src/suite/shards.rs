//! Splits the slowest test jobs into three shards ("thirds"). `cargo xtask test` without arguments runs one of them.

use super::jobs::Job;
use super::steps::Frequency;
use crate::run;

pub const THIRDS: usize = 3;

/// The third (1 to 3) that the current commit selects. A tree without git gets the first.
pub fn of_commit() -> usize {
    let hash = run::git(&["rev-parse", "HEAD"]).ok();
    hash.and_then(|hash| usize::from_str_radix(hash.get(..6)?, 16).ok()).map_or(1, |number| number % THIRDS + 1)
}

/// The jobs of a default run with this third.
pub fn plain(jobs: &[Job], third: usize) -> Vec<&Job> {
    let with = |frequency| jobs.iter().filter(move |job| job.step.frequency() == frequency);
    let mut in_turns: Vec<&Job> = with(Frequency::InTurns).collect();
    in_turns.sort_by(|a, b| b.cost.cpu_seconds.total_cmp(&a.cost.cpu_seconds).then_with(|| a.name.cmp(&b.name)));

    // Each job goes to the third that is the cheapest so far, so that all three take about the same time.
    let mut thirds: [(f64, Vec<&Job>); THIRDS] = Default::default();
    for job in in_turns {
        if let Some((seconds, members)) = thirds.iter_mut().min_by(|a, b| a.0.total_cmp(&b.0)) {
            *seconds += job.cost.cpu_seconds;
            members.push(job);
        }
    }

    with(Frequency::Always).chain(std::mem::take(&mut thirds[third - 1].1)).collect()
}

#[cfg(test)]
mod tests {
    use super::super::costs::Cost;
    use super::super::steps::Step;
    use super::*;

    #[test]
    fn three_shards_run_each_slow_job_once_and_have_equal_cost() {
        let job = |(step, name, cpu_seconds)| Job {
            cost: Cost { wall_seconds: 1.0, cpu_seconds },
            ..Job::script(step, name)
        };
        let jobs = [
            (Step::Demo, "demo", 50.0),
            (Step::Long, "outage", 1.0),
            (Step::Vm, "vm", 30.0),
            (Step::MoreChaos, "a", 10.0),
            (Step::MoreChaos, "b", 20.0),
            (Step::MoreChaos, "c", 15.0),
            (Step::ClustersOnEtcd, "d", 15.0),
        ]
        .map(job);
        let names = |third| plain(&jobs, third).iter().map(|job| job.name.as_str()).collect::<Vec<_>>().join(" ");
        assert_eq!([1, 2, 3].map(names), ["demo vm", "demo b a", "demo c d"]);
    }
}
