//! Reports a test run's results: a progress line per job, a file with all timings, and the final summary.

use super::costs::Cost;
use super::jobs::Job;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;

/// How many of the costliest jobs the summary lists.
const COSTLIEST: usize = 10;
/// The maximum length of each excerpt from a failed job's output in the summary. The log has the full output.
const FAILURE_LINES: usize = 40;

/// The result of one job.
pub struct Outcome<'a> {
    pub job: &'a Job,
    pub cost: Cost,
    /// Why the job has failed, if it has.
    pub problem: Option<String>,
    /// The file with the job's output.
    pub log: PathBuf,
}

impl Outcome<'_> {
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Whether the test binary has printed these counts. It writes them in a single write, but the output of its
    /// daemons can land between the words before them.
    pub fn reports(&self, passed: usize, failed: usize) -> bool {
        self.output().contains(&format!(". {passed} passed; {failed} failed;"))
    }

    /// The result, the times and the name, and the log of a failure.
    pub fn line(&self) -> String {
        let log = if self.problem.is_some() { format!(", see {}", self.log.display()) } else { String::new() };
        format!("{:6} {}{log}", self.verdict(), row(self.cost, &self.job.name))
    }

    fn verdict(&self) -> &'static str {
        if self.problem.is_some() { "FAILED" } else { "ok" }
    }

    /// The failure reason, with the most relevant lines of the output.
    fn failure(&self) -> Option<String> {
        let problem = self.problem.as_ref()?;
        let output = self.output();
        let shown = relevant_lines(&output);
        Some(format!("==> FAILED {} ({problem}), see {}\n{}\n", self.job.name, self.log.display(), shown.join("\n")))
    }
}

/// The lines after the first panic and after the last one, because the test may have expected the first. Without a
/// panic, the last lines.
fn relevant_lines(output: &str) -> Vec<&str> {
    let lines: Vec<&str> = output.lines().collect();
    let mut panics = (0..lines.len()).filter(|&number| lines[number].contains(" panicked at "));
    let first = panics.next().unwrap_or(lines.len().saturating_sub(FAILURE_LINES));
    let parts = [first, panics.next_back().unwrap_or(first)].map(|start| start..start + FAILURE_LINES);
    let shown = (0..lines.len()).filter(|number| parts.iter().any(|part| part.contains(number)));
    shown.map(|number| lines[number]).collect()
}

/// A whole run.
pub struct Report<'a> {
    pub build: Cost,
    pub total: Cost,
    pub outcomes: Vec<Outcome<'a>>,
    /// The names of the tests that passed only on retry.
    pub flaky: Vec<&'a str>,
}

impl Report<'_> {
    /// The names of the jobs that have failed.
    pub fn failed(&self) -> Vec<&str> {
        self.outcomes.iter().filter(|end| end.problem.is_some()).map(|end| end.job.name.as_str()).collect()
    }

    /// All jobs as tab-separated values, costliest first.
    pub fn table(&self) -> String {
        let mut table = "cpu_seconds\twall_seconds\tresult\tstep\tname\n".to_owned();
        for end in self.costliest_first() {
            let (Cost { cpu_seconds, wall_seconds }, Job { step, name, .. }) = (end.cost, end.job);
            let _ = writeln!(table, "{cpu_seconds:.2}\t{wall_seconds:.2}\t{}\t{}\t{name}", end.verdict(), step.name());
        }
        table
    }

    /// The failures, the totals per step (job group), the costliest jobs, and the counts.
    pub fn summary(&self) -> String {
        let mut lines: Vec<String> = self.outcomes.iter().filter_map(Outcome::failure).collect();
        let mut steps: BTreeMap<_, (Cost, usize)> = BTreeMap::new();
        for end in &self.outcomes {
            let (sum, count) = steps.entry(end.job.step).or_default();
            sum.wall_seconds += end.cost.wall_seconds;
            sum.cpu_seconds += end.cost.cpu_seconds;
            *count += 1;
        }

        lines.extend(["==> the sums of the steps, whose jobs overlap".to_owned(), row(self.build, "the build")]);
        lines.extend(steps.iter().map(|(step, (sum, count))| row(*sum, &format!("{} ({count})", step.name()))));
        lines.extend([row(self.total, "the whole run"), "==> the dearest jobs".to_owned()]);
        lines.extend(self.costliest_first().iter().take(COSTLIEST).map(|end| row(end.cost, &end.job.name)));
        lines.extend(self.flaky.iter().map(|name| format!("UNSTEADY, passed only when repeated: {name}")));

        let failed = self.failed().len();
        lines.push(format!("{} passed, {failed} failed", self.outcomes.len() - failed));
        lines.join("\n")
    }

    fn costliest_first(&self) -> Vec<&Outcome<'_>> {
        let mut sorted: Vec<&Outcome<'_>> = self.outcomes.iter().collect();
        sorted.sort_by(|a, b| b.cost.cpu_seconds.total_cmp(&a.cost.cpu_seconds));
        sorted
    }
}

fn row(cost: Cost, name: &str) -> String {
    format!("{:7.1} s wall {:7.1} s CPU  {name}", cost.wall_seconds, cost.cpu_seconds)
}

#[cfg(test)]
mod tests {
    use super::super::steps::Step;
    use super::*;

    #[test]
    fn an_early_panic_does_not_hide_the_last_one() {
        let log = "log\n".repeat(2 * FAILURE_LINES);
        let output = format!("{log}a panicked at x\n{log}b panicked at y\nthe cause");
        let shown = relevant_lines(&output);
        assert_eq!((shown[0], &shown[FAILURE_LINES..]), ("a panicked at x", &["b panicked at y", "the cause"][..]));
    }

    #[test]
    fn the_summary_ends_with_the_ten_costliest_and_the_table_has_all() {
        let jobs: Vec<Job> = (0..12).map(|number| Job::script(Step::Unit, &format!("job-{number}"))).collect();
        let outcomes = (0..).zip(&jobs).map(|(number, job)| Outcome {
            job,
            cost: Cost { wall_seconds: 20.0, cpu_seconds: f64::from(number) },
            problem: (number == 0).then(|| "exit status: 101".to_owned()),
            log: "/no/log".into(),
        });

        let build = Cost::default();
        let total = Cost::default();
        let report = Report { build, total, outcomes: outcomes.collect(), flaky: Vec::new() };
        let summary = report.summary();
        assert!(summary.starts_with("==> FAILED job-0 (exit status: 101), see /no/log\n"), "{summary}");
        assert!(summary.contains("  240.0 s wall    66.0 s CPU  unit (12)\n"), "{summary}");

        let costliest: Vec<&str> = summary.split_once("dearest jobs\n").expect("the list").1.lines().collect();
        assert_eq!((costliest[0], costliest[10]), ("   20.0 s wall    11.0 s CPU  job-11", "11 passed, 1 failed"));
        assert_eq!(report.table().lines().nth(12), Some("0.00\t20.00\tFAILED\tunit\tjob-0"));
    }
}
