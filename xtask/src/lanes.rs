//! Runs test programs side by side.
//!
//! Most tests wait for processes and timers, so one program alone leaves the cores idle. A *lane* is a list of programs
//! that run one after the other. All lanes run at the same time. The first lane is the longest, so a lane that has
//! finished takes programs from the end of the first lane.
//!
//! A failed test fails the run, because one failure can be a real race. Only the tests of a job that allows it run a
//! second time, alone. The summary names each such test as unsteady (flaky), which is a defect too.

use std::collections::VecDeque;
use std::process::{Command, Stdio};
use std::sync::Mutex;

/// Maximum number of failed tests that run a second time. More failures mean that the code is broken.
const MAX_REPEATED: usize = 5;

/// A test program.
pub struct Job<'a> {
    /// The program's name in the output.
    pub title: String,
    /// Whether a failed test may run a second time. Never so for a program that checks an invariant.
    pub may_repeat: bool,
    /// The full names of the tests to run.
    pub tests: Vec<String>,
    /// Makes the program's command, without arguments.
    pub command: Box<dyn Fn() -> Command + Sync + 'a>,
}

/// The result of a run in which all tests have passed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The number of tests.
    pub passed: usize,
    /// The tests that passed only when they were repeated, each with its program.
    pub repeated: Vec<String>,
}

/// The result of one run of a program.
#[derive(Default)]
struct Outcome {
    passed: usize,
    /// The names of the failed tests.
    failed: Vec<String>,
    /// Whether the program ended without a valid result, for example because a signal killed it.
    is_broken: bool,
}

/// Runs all jobs. `print` gets the whole output of a program when it has ended.
///
/// # Errors
/// When a test fails that may not be repeated, when more than [`MAX_REPEATED`] tests fail, when a test fails twice, or
/// when a program ends without a result.
pub fn run(lanes: &[Vec<Job<'_>>], print: fn(&str)) -> Result<Summary, String> {
    let queues: Vec<Mutex<VecDeque<&Job<'_>>>> = lanes.iter().map(|lane| Mutex::new(lane.iter().collect())).collect();
    let queue = |lane: usize| queues[lane].lock().expect("a lane has panicked");
    let next = |lane: usize| {
        let own = queue(lane).pop_front();
        own.or_else(|| queue(0).pop_back())
    };
    let (jobs, outcomes): (Vec<&Job<'_>>, Vec<Outcome>) = std::thread::scope(|scope| {
        let run_lane = |lane| {
            std::iter::from_fn(|| next(lane)).map(|job| (job, job.run(&job.tests, &[], print))).collect::<Vec<_>>()
        };
        let threads: Vec<_> = (0..lanes.len()).map(|lane| scope.spawn(move || run_lane(lane))).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("a lane has panicked")).unzip()
    });
    let failures: Vec<_> = jobs.into_iter().zip(&outcomes).filter(|(_, outcome)| !outcome.is_good()).collect();
    let failed: usize = outcomes.iter().map(|outcome| outcome.failed.len()).sum();
    if failed > MAX_REPEATED || failures.iter().any(|(job, outcome)| outcome.is_broken || !job.may_repeat) {
        return Err(failures.iter().map(|(job, outcome)| format!("\n  {}", job.failure(outcome))).collect());
    }
    let mut repeated = Vec::new();
    for (job, first) in failures {
        let second = job.run(&first.failed, &["--test-threads=1"], print);
        if !second.is_good() || second.passed != first.failed.len() {
            return Err(format!("failed twice: {}", job.failure(first)));
        }
        repeated.extend(first.failed.iter().map(|name| format!("{}: {name}", job.title)));
    }
    Ok(Summary { passed: outcomes.iter().map(|outcome| outcome.passed).sum::<usize>() + failed, repeated })
}

impl Job<'_> {
    /// Runs the named tests.
    fn run(&self, names: &[String], flags: &[&str], print: fn(&str)) -> Outcome {
        let mut command = (self.command)();
        command.arg("--exact").args(flags).args(names);
        // The title comes first, so that the output names a program that hangs.
        print(&format!("==> start {}\n", self.title));
        match command.stdin(Stdio::null()).stderr(Stdio::inherit()).output() {
            Ok(output) => {
                let text = String::from_utf8_lossy(&output.stdout);
                print(&format!("==> {} ({}){text}", self.title, output.status));
                Outcome::read(&text, output.status.success())
            }
            Err(error) => {
                print(&format!("==> {} does not start: {error}\n", self.title));
                Outcome { is_broken: true, ..Outcome::default() }
            }
        }
    }

    fn failure(&self, outcome: &Outcome) -> String {
        let end = if outcome.is_broken { " (the program ended without a valid result)" } else { "" };
        format!("{}: {}{end}", self.title, outcome.failed.join(", "))
    }
}

impl Outcome {
    /// Reads the output of a test program. `succeeded` says whether its exit code was 0.
    fn read(output: &str, succeeded: bool) -> Outcome {
        let failed: Vec<String> = output.lines().filter_map(name_of_failed).map(str::to_owned).collect();
        // The last line is like `test result: FAILED. 7 passed; 1 failed; 0 ignored`.
        let result = output.lines().rev().find_map(|line| line.strip_prefix("test result: ")).unwrap_or_default();
        let count = |word: &str| result.split_once(word)?.0.rsplit(' ').next()?.parse::<usize>().ok();
        let is_broken = count(" failed;") != Some(failed.len()) || succeeded != failed.is_empty();
        Outcome { passed: count(" passed;").unwrap_or(0), failed, is_broken }
    }

    fn is_good(&self) -> bool {
        !self.is_broken && self.failed.is_empty()
    }
}

/// The test's name, from a line such as `test module::name ... FAILED`.
fn name_of_failed(line: &str) -> Option<&str> {
    let name = line.strip_prefix("test ")?.strip_suffix(" ... FAILED")?;
    Some(name.strip_suffix(" - should panic").unwrap_or(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A script that acts like a test program in which one test passes and these tests fail.
    fn failing(names: &[&str]) -> String {
        let lines: String = names.iter().map(|name| format!("echo 'test {name} ... FAILED';")).collect();
        format!("{lines} echo 'test result: done. 1 passed; {0} failed; 0 ignored'; exit {0}", names.len())
    }

    /// A job that runs the script `first` for all tests, and `second` when it has to repeat the test `c::d`.
    fn job(first: &str, second: &str) -> Job<'static> {
        let script = format!("if [ \"$*\" = '--exact --test-threads=1 c::d' ]; then {second}; else {first}; fi");
        let command = move || {
            let mut command = Command::new("sh");
            command.args(["-c", &script, "sh"]);
            command
        };
        Job {
            title: "job".to_owned(),
            may_repeat: true,
            tests: vec!["a::b".to_owned(), "c::d".to_owned()],
            command: Box::new(command),
        }
    }

    #[test]
    fn what_fails_once_is_run_again_and_what_fails_twice_fails() {
        let (good, one) = (&failing(&[]), &failing(&["c::d"]));
        // The output is discarded: on the console it would look like real failures.
        let passed = |lanes: &[Vec<Job<'_>>]| run(lanes, |_| {}).ok().map(|summary| summary.passed);
        assert_eq!(passed(&[vec![job(good, "false")]]), Some(1));
        assert_eq!(passed(&[vec![job(good, "false")], vec![job(one, good)]]), Some(3));
        assert_eq!(passed(&[vec![job(one, one)]]), None);
        for broken in ["exit 101", "true", "echo 'test c::d ... FAILED'; exit 101"] {
            assert_eq!(passed(&[vec![job(one, good), job(broken, good)]]), None, "{broken}");
        }
        assert_eq!(passed(&[(0..=MAX_REPEATED).map(|_| job(one, good)).collect()]), None);
    }

    #[test]
    fn a_repeat_needs_the_jobs_permission_and_is_named() {
        let (good, one) = (&failing(&[]), &failing(&["c::d"]));
        let repeated = vec!["job: c::d".to_owned()];
        assert_eq!(run(&[vec![job(one, good)]], |_| {}), Ok(Summary { passed: 2, repeated }));
        let strict = Job { may_repeat: false, ..job(one, good) };
        assert_eq!(run(&[vec![strict]], |_| {}), Err("\n  job: c::d".to_owned()));
    }
}
