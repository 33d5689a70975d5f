//! Runs one part of the Kubernetes conformance suite with ginkgo, and reads the counts in ginkgo's output.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};

use super::cluster::NODES;
use super::options::Options;
use crate::run;

/// The specs with the label `Serial` need a cluster for themselves. They get a second one, to save time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Parallel,
    Serial,
}

impl Part {
    pub fn name(self) -> &'static str {
        match self {
            Part::Parallel => "parallel",
            Part::Serial => "serial",
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub struct Counts {
    pub chosen: usize,
    pub passed: usize,
    pub failed: usize,
    /// One line for each failed spec.
    pub failures: Vec<String>,
}

impl Counts {
    pub fn plus(self, other: Counts) -> Counts {
        Counts {
            chosen: self.chosen + other.chosen,
            passed: self.passed + other.passed,
            failed: self.failed + other.failed,
            failures: [self.failures, other.failures].concat(),
        }
    }

    /// How many of the chosen specs have skipped themselves, or were left out after an interruption.
    pub fn skipped(&self) -> usize {
        self.chosen.saturating_sub(self.passed + self.failed)
    }

    /// Reads the lines `Will run 3 of 9 specs` and `FAIL! -- 2 Passed | 1 Failed | …`, and the list of failures.
    fn read(output: &str) -> Option<Counts> {
        let chosen = output.lines().find_map(|line| line.strip_prefix("Will run "))?.split(' ').next()?.parse().ok()?;
        let summary = output.lines().rfind(|line| line.contains(" Passed | "))?;
        let before = |word: &str| summary.split_once(word)?.0.rsplit(' ').next()?.parse().ok();
        let list = output.rsplit_once("\nSummarizing ").map_or("", |(_, list)| list);
        let failures = list.lines().map(str::trim).filter(|line| line.starts_with('[')).map(str::to_owned).collect();
        Some(Counts { chosen, passed: before(" Passed")?, failed: before(" Failed")?, failures })
    }
}

/// Runs the specs of a part. ginkgo's report goes to `reports/PART.json`, and its output to `reports/PART.log`.
pub fn run(part: Part, options: &Options, kubeconfig: &Path, reports: &Path) -> Result<Counts, String> {
    let log = reports.join(format!("{}.log", part.name()));
    let output = File::create(&log).map_err(|e| format!("create {}: {e}", log.display()))?;
    let errors = output.try_clone().map_err(|e| format!("open {}: {e}", log.display()))?;
    let (labels, procs) = match part {
        Part::Parallel => ("!Serial", options.procs),
        Part::Serial => ("Serial", 1),
    };
    let mut ginkgo = Command::new(options.programs.join("ginkgo"));
    // Without the user's environment variables, the suite finds no proxy, no other cluster and no cloud credentials.
    ginkgo.env_clear().env("HOME", reports).env("PATH", format!("{}:/usr/bin:/bin", options.programs.display()));
    ginkgo.args(["--no-color", "--silence-skips", "--timeout=4h"]);
    ginkgo.arg(format!("--procs={procs}")).args(options.choice(labels));
    ginkgo.arg(format!("--output-dir={}", reports.display())).arg(format!("--json-report={}.json", part.name()));
    ginkgo.arg(options.programs.join("e2e.test")).args(["--", "--provider=skeleton"]);
    // Without this number, the specs for two nodes skip themselves.
    ginkgo.arg(format!("--num-nodes={}", NODES.len()));
    ginkgo.arg(format!("--kubeconfig={}", kubeconfig.display()));
    ginkgo.arg(format!("--kubectl-path={}", options.programs.join("kubectl").display()));
    ginkgo.current_dir(reports).stdin(Stdio::null()).stdout(output).stderr(errors);
    let status = ginkgo.status().map_err(|e| format!("start ginkgo: {e}"))?;

    let bytes = std::fs::read(&log).map_err(|e| format!("read {}: {e}", log.display()))?;
    run::step(&format!("the {} specs have ended", part.name()));
    match Counts::read(&String::from_utf8_lossy(&bytes)) {
        Some(counts) if status.success() || counts.failed > 0 => Ok(counts),
        _ => Err(format!("ginkgo has ended early ({status}): see {}", log.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::Counts;

    #[test]
    fn counts_and_failures_come_from_the_output() {
        let output = "Will run 4 of 7000 specs\n  [FAILED] a detail\n\nSummarizing 1 Failure:\n  [FAIL] [sig-apps] a\n  \
                      a.go:1\n\nRan 3 of 7000 Specs in 9 seconds\nFAIL! -- 2 Passed | 1 Failed | 0 Pending | 6997 Skipped\n";
        let counts = Counts::read(output).expect("complete");
        assert_eq!(
            counts,
            Counts { chosen: 4, passed: 2, failed: 1, failures: vec!["[FAIL] [sig-apps] a".to_owned()] }
        );
        assert_eq!(counts.skipped(), 1);
        assert_eq!(Counts::read("Will run 4 of 7000 specs\n"), None);
    }
}
