//! `cargo xtask test`: builds what the chosen tests need, and runs them in one queue. `docs/development/testing.md`
//! describes it.
//!
//! | file | what it does |
//! |---|---|
//! | `request.rs`, `steps.rs` | the command line, and the groups of jobs that it can select |
//! | `plan.rs` | builds and lists the tests, with `sources.rs` for a name and `changed.rs` for a change |
//! | `readers.rs` | finds the sources that read or include a changed file |
//! | `lost.rs` | finds tests that no job would run |
//! | `jobs.rs`, `prerequisites.rs` | the jobs, their steps, and what they need of the machine |
//! | `queue.rs`, `process.rs` | run and measure the jobs, with the CPU estimates from `costs.rs` |
//! | `sweeper.rs` | cleans up what the jobs have left behind |
//! | `report.rs` | the times and the failures |

mod changed;
mod costs;
mod jobs;
mod lost;
mod plan;
mod prerequisites;
mod process;
mod queue;
mod readers;
mod report;
mod request;
mod sources;
mod steps;
pub mod sweeper;

use crate::{images, run, setup, upgrade};
use costs::{Cost, Costs};
use jobs::{Job, Work};
use plan::Plan;
use queue::Capacity;
use report::{Outcome, Report};
use request::{Request, Scope};
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;
use steps::Step;
use sweeper::Sweeper;

/// Maximum number of failed tests that are retried. More failures mean that the code is broken.
const MAX_REPEATED: usize = 5;
/// In a run with more jobs, only slow and failed jobs get a line of their own.
const FEW_JOBS: usize = 50;
const SLOW_SECONDS: f64 = 10.0;

/// Runs the command.
///
/// # Errors
/// When the arguments are invalid, the build fails, or a job fails.
pub fn test(arguments: &[&str]) -> Result<(), String> {
    let request = request::parse(arguments)?;
    images::make_dir(&dir())?;
    let _lock = lock(&dir().join("lock"))?;

    // cargo exec'd this process, so its CPU time includes building xtask.
    let start = Instant::now();
    let cpu_before = process::own_cpu_seconds();
    let so_far =
        || Cost { wall_seconds: start.elapsed().as_secs_f64(), cpu_seconds: process::own_cpu_seconds() - cpu_before };
    let table = dir().join("times.tsv");
    if !request.only_lists {
        // After a failed build or an interruption, the previous run's table must not be mistaken for this one's.
        let _ = std::fs::remove_file(&table);
    }

    setup::install(setup::BASE)?;
    setup::install(setup::QUEUE)?;
    let mut costs = Costs::load()?;
    let Plan { jobs: planned, docker: _docker } = plan(&request.scope, &costs)?;
    let jobs = choose(&request.scope, &planned);
    if request.only_lists {
        jobs.iter().for_each(|job| run::print(&format!("{}\t{}\n", job.step.name(), job.name)));
        return Ok(());
    }
    if jobs.iter().any(|job| job.step == Step::Long && job.work == jobs::Work::Command) {
        // Within the queue, this build would take all cores from the other jobs.
        upgrade::binaries()?;
    }

    let build = so_far();
    let (outcomes, flaky) = run_jobs(&jobs, &request)?;
    let report = Report { build, total: so_far(), outcomes, flaky };
    images::write(&table, &report.table())?;
    if request.saves_costs {
        update(&mut costs, &report, &planned);
        costs.save()?;
    }

    run::print(&format!("\n==> the times of all jobs are in {}\n{}\n", table.display(), report.summary()));
    let failed = report.failed();
    if failed.is_empty() { Ok(()) } else { Err(format!("these jobs have failed:\n  {}", failed.join("\n  "))) }
}

/// Waits until no other run uses this checkout, whose binaries and logs each run replaces. Closing the file releases
/// the lock.
fn lock(path: &Path) -> Result<File, String> {
    let locked = File::options().create(true).append(true).open(path).and_then(|file| {
        if file.try_lock().is_err() {
            let other = run::read(path).unwrap_or_default();
            run::step(&format!("wait for the other `cargo xtask test` in this checkout, process {other}"));
            file.lock()?;
        }
        std::fs::write(path, std::process::id().to_string()).map(|()| file)
    });
    locked.map_err(|e| format!("lock {}: {e}", path.display()))
}

fn plan(scope: &Scope<'_>, costs: &Costs) -> Result<Plan, String> {
    match scope {
        Scope::Steps(steps) => plan::all(steps, costs),
        Scope::Named { names, flags } => plan::named(names, flags, costs),
        Scope::Changed { since } => plan::changed(*since, costs),
    }
}

/// Selects the jobs to run.
fn choose<'a>(scope: &Scope<'_>, planned: &'a [Job]) -> Vec<&'a Job> {
    match scope {
        Scope::Steps(steps) => planned.iter().filter(|job| steps.contains(&job.step)).collect(),
        Scope::Named { .. } | Scope::Changed { .. } => planned.iter().collect(),
    }
}

/// Runs the jobs. Returns their outcomes, and the names of the tests that passed only on retry.
fn run_jobs<'a>(jobs: &[&'a Job], request: &Request<'_>) -> Result<(Vec<Outcome<'a>>, Vec<&'a str>), String> {
    let logs = dir().join("logs");
    images::make_dir(&logs)?;
    run::step(&format!("run {} jobs, with their output in {}", jobs.len(), logs.display()));
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut ended = 0;
    let print = |end: &Outcome<'_>| {
        ended += 1;
        if jobs.len() <= FEW_JOBS || end.problem.is_some() || end.cost.wall_seconds >= SLOW_SECONDS {
            run::print(&format!("{ended:4}/{} {}\n", jobs.len(), end.line()));
        }
        if request.shows_output {
            run::print(&end.output());
        }
    };

    let capacity = Capacity { cores, max_jobs: request.max_jobs.unwrap_or(usize::MAX) };
    let busy_threads = if request.has_load { cores } else { 0 };
    let _sweeper = Sweeper::start()?;
    let mut outcomes = beside_load(busy_threads, || queue::run(jobs, capacity, &logs, print))?;
    let flaky = repeat(&mut outcomes, &logs)?;
    Ok((outcomes, flaky))
}

/// Runs failed tests once more, alone, if all of them may be retried. Returns the names of those that pass now.
///
/// Any other failure fails the run, because it can be a real race.
fn repeat<'a>(outcomes: &mut [Outcome<'a>], logs: &Path) -> Result<Vec<&'a str>, String> {
    let failed: Vec<&mut Outcome<'a>> = outcomes.iter_mut().filter(|end| end.problem.is_some()).collect();
    // A test that has crashed or hung is broken, and not just unlucky.
    let may_repeat = |end: &Outcome<'_>| end.job.work == Work::Test { may_repeat: true } && end.reports(0, 1);
    if failed.len() > MAX_REPEATED || !failed.iter().all(|end| may_repeat(end)) {
        return Ok(Vec::new());
    }

    let logs = logs.join("repeated");
    let mut flaky = Vec::new();
    images::make_dir(&logs)?;
    for first in failed {
        let second = queue::run(&[first.job], Capacity { cores: 1, max_jobs: 1 }, &logs, |_| {})?;
        if second.iter().all(|end| end.problem.is_none()) {
            first.problem = None;
            flaky.push(first.job.name.as_str());
        }
    }

    Ok(flaky)
}

/// Runs `work` while this many threads spin.
fn beside_load<T>(threads: usize, work: impl FnOnce() -> T) -> T {
    static IS_DONE: AtomicBool = AtomicBool::new(false);
    for _ in 0..threads {
        std::thread::spawn(|| while !std::hint::black_box(&IS_DONE).load(Ordering::Relaxed) {});
    }
    let result = work();
    IS_DONE.store(true, Ordering::Relaxed);
    result
}

/// Records the times of the jobs that have passed. If `planned` has all jobs, this forgets those that no longer exist.
fn update(costs: &mut Costs, report: &Report<'_>, planned: &[Job]) {
    // The time of the lints depends on the chosen crates, and on what cargo has checked before.
    for end in report.outcomes.iter().filter(|end| end.problem.is_none() && !end.job.step.only_reads()) {
        costs.set(&end.job.name, end.cost);
    }
    if planned.iter().any(|job| job.step == Step::Long && job.work == jobs::Work::Command) {
        let names: BTreeSet<&str> = planned.iter().map(|job| job.name.as_str()).collect();
        costs.retain(|name| names.contains(name));
    }
}

/// The directory of the report and the logs.
fn dir() -> PathBuf {
    run::target().join("test")
}

/// The file that tells nested xtask commands what has been built.
fn built_file() -> PathBuf {
    dir().join("built.json")
}

/// An empty directory for the logs of a test of this module.
#[cfg(test)]
fn test_logs(name: &str) -> PathBuf {
    let logs = dir().join("own-tests").join(name);
    let _ = std::fs::remove_dir_all(&logs);
    images::make_dir(&logs).expect("a directory");
    logs
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAILS: &str = "echo 'test result: FAILED. 0 passed; 1 failed;'; exit 101";
    const PASSES: &str = "echo 'test result: ok. 1 passed; 0 failed;'";

    /// Runs tests, each given by its first run, its second run, and whether it may be retried. Returns the numbers of
    /// failed and of flaky tests.
    fn failed_and_flaky(name: &str, tests: &[(&str, &str, bool)]) -> (usize, usize) {
        let logs = test_logs(name);
        let job = |(number, &(first, second, may_repeat))| {
            let script = format!("if mkdir '{}/{number}'; then {first}; else {second}; fi", logs.display());
            Job { work: Work::Test { may_repeat }, ..Job::script(Step::Unit, &script) }
        };
        let jobs: Vec<Job> = tests.iter().enumerate().map(job).collect();
        let capacity = Capacity { cores: 2, max_jobs: 2 };
        let mut outcomes = queue::run(&jobs.iter().collect::<Vec<_>>(), capacity, &logs, |_| {}).expect("started");
        let flaky = repeat(&mut outcomes, &logs).expect("started");
        (outcomes.iter().filter(|end| end.problem.is_some()).count(), flaky.len())
    }

    #[test]
    fn the_costs_of_lints_are_not_saved() {
        let jobs = [Job::script(Step::Lints, "clippy"), Job::script(Step::Unit, "a test")];
        let cost = Cost { wall_seconds: 7.0, cpu_seconds: 3.0 };
        let outcomes = jobs.iter().map(|job| Outcome { job, cost, problem: None, log: PathBuf::new() }).collect();
        let mut costs = Costs::default();
        update(&mut costs, &Report { build: cost, total: cost, outcomes, flaky: Vec::new() }, &jobs);
        assert_eq!(jobs.map(|job| costs.of(&job.name, job.step) == cost), [false, true]);
    }

    #[test]
    fn a_run_holds_the_lock_until_its_end() {
        let path = test_logs("lock").join("lock");
        let held = lock(&path).expect("locked");
        assert!(File::open(&path).expect("the file").try_lock().is_err());
        assert_eq!(run::read(&path), Ok(std::process::id().to_string()));
        drop(held);
        lock(&path).expect("locked again");
    }

    #[test]
    fn a_job_is_retried_once_and_fails_on_the_second_failure() {
        let unlucky = (FAILS, PASSES, true);
        assert_eq!(failed_and_flaky("once", &[(PASSES, FAILS, true), unlucky]), (0, 1));
        assert_eq!(failed_and_flaky("twice", &[(FAILS, FAILS, true)]), (1, 0));
        for broken in ["exit 101", "true", "echo 'test c::d ... FAILED'; exit 101"] {
            assert_eq!(failed_and_flaky("broken", &[unlucky, (broken, PASSES, true)]), (2, 0), "{broken}");
        }
        assert_eq!(failed_and_flaky("many", &[unlucky; MAX_REPEATED + 1]), (MAX_REPEATED + 1, 0));
    }

    #[test]
    fn a_retry_must_be_allowed_by_the_job_and_is_reported() {
        assert_eq!(failed_and_flaky("allowed", &[(FAILS, PASSES, true)]), (0, 1));
        assert_eq!(failed_and_flaky("strict", &[(FAILS, PASSES, false)]), (1, 0));
    }
}
