//! One queue for all test jobs, which keeps the machine neither idle nor overloaded.
//!
//! Most tests wait for processes and timers, and some are CPU-bound. A job's *weight* is the number of cores that it
//! keeps busy. The longest jobs start first, as long as the weights of the running jobs leave spare capacity. The lints
//! have no weight: they get only the CPU time that no test wants.
//!
//! cargo-nextest has weights too. But it measures no CPU time, its jobs must be tests, and a new machine would have to
//! compile it first.

use super::jobs::{Job, Work};
use super::process::{Process, ProcessExit};
use super::report::Outcome;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Another job starts while the running ones weigh less than this fraction of the cores. The rest is for their peaks.
const FULL: f64 = 0.75;
/// The weight of a job that only waits. It bounds the number of clusters.
const MIN_WEIGHT: f64 = 0.12;
/// A test uses the most CPU while it starts its servers. So a job has at least this weight for this long.
const STARTUP_WEIGHT: f64 = 0.5;
const STARTUP_PERIOD: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How much may run at the same time.
#[derive(Debug, Clone, Copy)]
pub struct Capacity {
    pub cores: usize,
    pub max_jobs: usize,
}

struct Running<'a> {
    job: &'a Job,
    process: Process,
    log: PathBuf,
}

/// Runs all jobs, with their output in the directory `logs`. `on_end` gets each outcome at once. A failure does not
/// stop other jobs.
///
/// # Errors
/// When no process can be started.
pub fn run<'a>(
    jobs: &[&'a Job],
    capacity: Capacity,
    logs: &Path,
    mut on_end: impl FnMut(&Outcome<'a>),
) -> Result<Vec<Outcome<'a>>, String> {
    let mut waiting = jobs.to_vec();
    sort(&mut waiting);
    let (mut running, mut outcomes): (Vec<Running<'a>>, _) = (Vec::new(), Vec::new());
    while !waiting.is_empty() || !running.is_empty() {
        let ages: Vec<(&Job, Duration)> = running.iter().map(|run| (run.job, run.process.age())).collect();
        if let Some(index) = next(&waiting, &ages, capacity) {
            let job = waiting.remove(index);
            let log = logs.join(job.file_name());
            running.push(Running { job, process: Process::start(&job.command, job.priority(), &log)?, log });
            continue;
        }

        std::thread::sleep(POLL_INTERVAL);
        running.retain_mut(|Running { job, process, log }| {
            let Some(end) = process.poll(job.time_limit()) else { return true };
            let outcome = outcome_of(job, end, log);
            on_end(&outcome);
            outcomes.push(outcome);
            false
        });
    }

    Ok(outcomes)
}

/// Puts the jobs that need no capacity first, and then the longest ones.
fn sort(jobs: &mut [&Job]) {
    jobs.sort_by(|a, b| b.is_idle().cmp(&a.is_idle()).then(b.cost.wall_seconds.total_cmp(&a.cost.wall_seconds)));
}

/// The position of the waiting job that starts now, if one does. `waiting` has the order of [`sort`], and `running` has
/// each running job with its age.
fn next(waiting: &[&Job], running: &[(&Job, Duration)], capacity: Capacity) -> Option<usize> {
    if running.len() >= capacity.max_jobs {
        return None;
    }
    let load: f64 = running.iter().map(|(job, age)| weight(job, *age)).sum();
    let has_room = load < FULL * capacity.cores as f64;
    let is_free = |job: &Job| job.lock().is_none() || running.iter().all(|(other, _)| other.lock() != job.lock());
    // This runs at each poll, so a full queue must not scan its thousands of jobs.
    waiting.iter().take_while(|job| has_room || job.is_idle()).position(|job| is_free(job))
}

fn weight(job: &Job, age: Duration) -> f64 {
    let least = if age < STARTUP_PERIOD { STARTUP_WEIGHT } else { MIN_WEIGHT };
    if job.is_idle() { 0.0 } else { job.cost.cores().max(job.min_cores()).max(least) }
}

fn outcome_of<'a>(job: &'a Job, end: ProcessExit, log: &Path) -> Outcome<'a> {
    let mut outcome = Outcome { job, cost: end.cost, problem: end.problem, log: log.to_owned() };
    // A test binary also succeeds if it has run nothing, or if the test has called `exit`.
    let is_test = matches!(job.work, Work::Test { .. });
    if outcome.problem.is_none() && is_test && !outcome.reports(1, 0) {
        outcome.problem = Some("the program ended without a valid result".to_owned());
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::super::costs::{Cost, Costs};
    use super::super::jobs;
    use super::super::process::Priority;
    use super::super::steps::Step;
    use super::*;

    const TWO_CORES: Capacity = Capacity { cores: 2, max_jobs: usize::MAX };
    const OLD: Duration = Duration::from_secs(60);

    fn job(step: Step, cores: f64) -> Job {
        Job { cost: Cost { wall_seconds: 1.0, cpu_seconds: cores }, ..Job::script(step, "true") }
    }

    /// The number of jobs like `job` that run concurrently, if all have this age.
    fn side_by_side(job: &Job, age: Duration, capacity: Capacity) -> usize {
        (0..100).find(|&count| next(&[job], &vec![(job, age); count], capacity).is_none()).expect("a bound")
    }

    #[test]
    fn weights_decide_how_many_jobs_run() {
        assert_eq!(side_by_side(&job(Step::Unit, 1.0), OLD, TWO_CORES), 2);
        assert_eq!(side_by_side(&job(Step::Chaos, 0.4), OLD, TWO_CORES), 4);
        assert_eq!(side_by_side(&job(Step::Clusters, 0.0), OLD, TWO_CORES), 13);
        assert_eq!(side_by_side(&job(Step::Clusters, 0.0), Duration::ZERO, TWO_CORES), 3);
        assert_eq!(side_by_side(&job(Step::Unit, 9.0), OLD, TWO_CORES), 1);
        assert_eq!(side_by_side(&job(Step::Unit, 1.0), OLD, Capacity { cores: 8, ..TWO_CORES }), 6);
        assert_eq!(side_by_side(&job(Step::Unit, 0.1), OLD, Capacity { max_jobs: 1, ..TWO_CORES }), 1);
    }

    #[test]
    fn lints_use_no_capacity_and_jobs_that_share_a_lock_run_serially() {
        let [heavy, lints, rustdoc] = [Step::Unit, Step::Lints, Step::Rustdoc].map(|step| job(step, 2.0));
        let mut waiting = [&heavy, &lints];
        sort(&mut waiting);
        assert_eq!(next(&waiting, &[(&heavy, OLD)], TWO_CORES).map(|index| waiting[index].step), Some(Step::Lints));
        assert_eq!(next(&[&rustdoc, &heavy], &[(&lints, OLD)], TWO_CORES), Some(1));
        let [compose, on_etcd] = [Step::Compose, Step::ComposeOnEtcd].map(|step| job(step, 0.1));
        assert_eq!(next(&[&on_etcd], &[(&compose, OLD)], TWO_CORES), None);
    }

    #[test]
    fn qemu_has_one_core_to_itself_and_leaves_the_other() {
        let vm = jobs::commands(&Costs::default()).into_iter().find(|job| job.step == Step::Vm).expect("a job");
        let vm = Job { cost: Cost { wall_seconds: 1.0, cpu_seconds: 0.3 }, ..vm };
        assert_eq!((vm.priority(), weight(&vm, OLD)), (Priority::High, 1.0));
        assert_eq!(next(&[&vm, &job(Step::Chaos, 0.5)], &[(&vm, OLD)], TWO_CORES), Some(1));
    }

    #[test]
    fn the_longest_job_is_first_and_a_failure_stops_no_other() {
        let passes_beside_a_daemon = r"printf 'test result: log\noklog\n. 1 passed; 0 failed;'";
        let scripts = ["exit 101", "true", "echo 'test result: ok. 0 passed; 0 failed;'", passes_beside_a_daemon];
        let jobs: Vec<Job> = (1..)
            .zip(scripts)
            .map(|(seconds, script)| Job {
                cost: Cost { wall_seconds: 10.0 / f64::from(seconds), cpu_seconds: 1.0 },
                work: Work::Test { may_repeat: false },
                ..Job::script(Step::Unit, script)
            })
            .collect();

        let logs = super::super::test_logs("queue");
        let one_by_one = Capacity { max_jobs: 1, ..TWO_CORES };
        let outcomes = run(&jobs.iter().rev().collect::<Vec<_>>(), one_by_one, &logs, |_| {}).expect("started");
        let results: Vec<_> = outcomes.iter().map(|end| (end.job.name.as_str(), end.problem.is_none())).collect();
        assert_eq!(results, [(scripts[0], false), (scripts[1], false), (scripts[2], false), (scripts[3], true)]);
    }
}
