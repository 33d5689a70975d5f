//! The measured run times of test jobs, from `xtask/costs.txt`. The job queue uses them to order the jobs and to
//! estimate their CPU use.

use super::steps::Step;
use crate::{images, run};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;

const HEADER: &str = "\
# Wall time and CPU time of each job that takes a second or more, in seconds. `cargo xtask test --save-costs` writes
# this file. It decides the order of the jobs and their weights. A job without a line gets an estimate.
";
/// Jobs that finish faster than this are not recorded.
const MIN_SAVED_SECONDS: f64 = 1.0;

/// The times of one job.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Cost {
    pub wall_seconds: f64,
    /// The time of the job's process and of all its descendants.
    pub cpu_seconds: f64,
}

impl Cost {
    /// The number of cores that the job keeps busy on average.
    pub fn cores(self) -> f64 {
        self.cpu_seconds / self.wall_seconds.max(0.001)
    }

    /// The estimate for a job without a recorded cost.
    fn usual_in(step: Step) -> Cost {
        let (wall_seconds, cores) = match step {
            Step::Format | Step::Unit | Step::Crates | Step::Node => (0.5, 0.5),
            Step::Clusters | Step::ClustersOnEtcd => (0.9, 0.4),
            Step::Chaos | Step::MoreChaos | Step::Heavy => (60.0, 0.55),
            Step::Demo | Step::Compose | Step::ComposeOnEtcd => (120.0, 0.5),
            Step::Long => (300.0, 0.55),
            Step::Lints | Step::Rustdoc | Step::Vm => (300.0, 1.0),
        };
        Cost { wall_seconds, cpu_seconds: wall_seconds * cores }
    }
}

/// The costs by the names of the jobs.
#[derive(Debug, Default, PartialEq)]
pub struct Costs(BTreeMap<String, Cost>);

impl Costs {
    /// # Errors
    /// When the file cannot be read, or has an invalid line.
    pub fn load() -> Result<Costs, String> {
        let text = if file().exists() { run::read(&file())? } else { String::new() };
        Costs::parse(&text).map_err(|problem| format!("{}: {problem}", file().display()))
    }

    fn parse(text: &str) -> Result<Costs, String> {
        let lines = text.lines().filter(|line| !line.starts_with('#') && !line.trim().is_empty());
        let rows = lines.map(|line| parse_line(line).ok_or_else(|| format!("{line:?}: want WALL CPU NAME")));
        rows.collect::<Result<_, _>>().map(Costs)
    }

    pub fn of(&self, name: &str, step: Step) -> Cost {
        self.0.get(name).copied().unwrap_or_else(|| Cost::usual_in(step))
    }

    pub fn set(&mut self, name: &str, cost: Cost) {
        if cost.wall_seconds < MIN_SAVED_SECONDS {
            self.0.remove(name);
        } else {
            self.0.insert(name.to_owned(), cost);
        }
    }

    /// Drops the lines of jobs that no longer exist.
    pub fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.0.retain(|name, _| exists(name));
    }

    /// # Errors
    /// When the file cannot be written.
    pub fn save(&self) -> Result<(), String> {
        images::write(&file(), &self.text())
    }

    fn text(&self) -> String {
        let mut text = HEADER.to_owned();
        for (name, Cost { wall_seconds, cpu_seconds }) in &self.0 {
            let _ = writeln!(text, "{wall_seconds:.1} {cpu_seconds:.1} {name}");
        }
        text
    }
}

fn parse_line(line: &str) -> Option<(String, Cost)> {
    let mut fields = line.trim().splitn(3, ' ');
    let mut seconds = || fields.next()?.parse::<f64>().ok().filter(|seconds| seconds.is_finite() && *seconds >= 0.0);
    let cost = Cost { wall_seconds: seconds()?, cpu_seconds: seconds()? };
    Some((fields.next()?.to_owned(), cost))
}

fn file() -> PathBuf {
    run::root().join("xtask/costs.txt")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_costs_are_read_again_and_short_jobs_are_left_out() {
        let slow = Cost { wall_seconds: 40.0, cpu_seconds: 10.0 };
        let quick = Cost::default();
        let mut costs = Costs::parse("3 1 a b::now_quick\r\n\n").expect("valid");
        costs.set("a b::now_quick", quick);
        costs.set("a b::slow on etcd", slow);
        assert_eq!(costs.text(), format!("{HEADER}40.0 10.0 a b::slow on etcd\n"));

        let read = Costs::parse(&costs.text()).expect("valid");
        assert_eq!(read.of("a b::slow on etcd", Step::Unit).cores(), 0.25);
        assert_eq!(read.of("new", Step::Chaos), Cost::usual_in(Step::Chaos));

        for wrong in ["1 name", "1 NaN name", "-1 1 name", "<<<<<<< HEAD"] {
            assert!(Costs::parse(wrong).is_err_and(|error| error.contains("want WALL CPU NAME")), "{wrong}");
        }
    }
}
