//! `cargo xtask test`: everything that CI runs. A failed step does not stop the later ones, unless it is the build. The
//! output ends with the time of each step and with all failures.
//!
//! Work that mostly waits overlaps with work that needs the processor: the downloads with the build, and the lints with
//! the tests. The lints then get only idle processor time. The chaos tests run alone.

use crate::lanes::{self, Summary};
use crate::programs::{self, Program};
use crate::{compose, fuzz, images, jobs, run, setup, vm};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

/// A part of `cargo xtask test` that can run alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Format,
    Lints,
    FuzzTargets,
    Rustdoc,
    Unit,
    Demo,
    Compose,
    ComposeOnEtcd,
    Crates,
    Node,
    Clusters,
    ClustersOnEtcd,
    Vm,
    Chaos,
    MoreChaos,
}

/// All steps, with their names on the command line.
const STEPS: [(&str, Step); 15] = [
    ("format", Step::Format),
    ("lints", Step::Lints),
    ("fuzz-targets", Step::FuzzTargets),
    ("rustdoc", Step::Rustdoc),
    ("unit", Step::Unit),
    ("demo", Step::Demo),
    ("compose", Step::Compose),
    ("compose-etcd", Step::ComposeOnEtcd),
    ("crates", Step::Crates),
    ("node", Step::Node),
    ("clusters", Step::Clusters),
    ("clusters-etcd", Step::ClustersOnEtcd),
    ("vm", Step::Vm),
    ("chaos", Step::Chaos),
    ("more-chaos", Step::MoreChaos),
];

/// The steps that run only when an argument names them. With them, a slow machine comes near CI's time limit.
const NOT_IN_CI: [Step; 2] = [Step::Rustdoc, Step::MoreChaos];

/// The steps that need no compiled program.
const WITHOUT_PROGRAMS: [Step; 4] = [Step::Format, Step::Lints, Step::FuzzTargets, Step::Rustdoc];

/// `cargo xtask test [STEP... | FILTER]`.
///
/// # Errors
/// When a step fails. The error has the problems of all failed steps.
pub fn test(arguments: &[&str]) -> Result<(), String> {
    let steps = parse(arguments)?;
    let start = Instant::now();
    setup::install(setup::BASE)?;
    let Some(steps) = steps else { return filtered(arguments) };
    let suite = Suite { steps, report: Mutex::default() };
    suite.run();
    let Report { times, failures, summary } = suite.report.into_inner().unwrap_or_else(PoisonError::into_inner);
    eprintln!("\n{}\n==> all steps: {:.0} s", times.join("\n"), start.elapsed().as_secs_f64());
    for test in summary.repeated {
        println!("UNSTEADY, passed only when repeated: {test}");
    }
    if !failures.is_empty() {
        return Err(format!("these steps have failed:\n\n{}", failures.join("\n\n")));
    }
    println!("{} passed, 0 failed", summary.passed);
    Ok(())
}

/// The steps that the arguments name, or CI's steps without arguments. `None` means that the arguments are a filter.
fn parse(arguments: &[&str]) -> Result<Option<Vec<Step>>, String> {
    let is_default = |step: &Step| arguments.is_empty() && !NOT_IN_CI.contains(step);
    let chosen = STEPS.iter().filter(|(name, step)| is_default(step) || arguments.contains(name));
    let steps: Vec<Step> = chosen.map(|(_, step)| *step).collect();
    let names = STEPS.map(|(name, _)| name);
    match arguments.iter().find(|argument| !names.contains(argument)) {
        None => Ok(Some(steps)),
        Some(_) if steps.is_empty() => Ok(None),
        Some(other) => Err(format!("there is no step {other:?}; there are {}", names.join(", "))),
    }
}

/// Builds the programs and images, and runs the tests that match a filter.
fn filtered(filter: &[&str]) -> Result<(), String> {
    setup::install(setup::CHAOS)?;
    programs::build_everything()?;
    images::build_all()?;
    run::command(run::cargo_command().args(["test", "--workspace", "--tests", "--no-fail-fast", "--"]).args(filter))
}

/// One run of the chosen steps.
struct Suite {
    steps: Vec<Step>,
    report: Mutex<Report>,
}

/// The results of the steps that have ended.
#[derive(Default)]
struct Report {
    /// A line for each step, with its result and its time.
    times: Vec<String>,
    failures: Vec<String>,
    summary: Summary,
}

impl Suite {
    fn run(&self) {
        self.step(Step::Format, || {
            let workspace = run::output(run::cargo_command().args(["fmt", "--all", "--check"]));
            workspace.and(run::output(run::cargo_command().args(["fmt", fuzz::MANIFEST, "--check"]))).map(drop)
        });
        if self.steps.iter().all(|step| WITHOUT_PROGRAMS.contains(step)) {
            return self.lint(run::cargo_command);
        }
        let built = std::thread::scope(|scope| {
            scope.spawn(|| self.record("packages and images", || self.download()));
            self.record("build", programs::build_everything)
        });
        let Some(programs) = built else { return };
        // The lints lock cargo's target directory, so no step in this scope may build there.
        std::thread::scope(|scope| {
            scope.spawn(|| self.lint(run::idle_cargo_command));
            self.tests(programs, &[Step::Unit]);
            self.step(Step::Demo, || crate::demo(&["--fast"]));
            self.step(Step::Compose, || compose::run("test", compose::Store::Embedded));
            self.step(Step::ComposeOnEtcd, || compose::run("test", compose::Store::Etcd));
            self.tests(programs, &[Step::Crates, Step::Node, Step::Clusters, Step::ClustersOnEtcd]);
            // qemu uses one core, and leaves the other to the lints.
            self.step(Step::Vm, vm::quick);
        });
        self.tests(programs, &[Step::Chaos, Step::MoreChaos]);
    }

    /// Installs the packages of the chosen steps, and builds the images.
    fn download(&self) -> Result<(), String> {
        setup::install(setup::CHAOS)?;
        images::build_all()?;
        if self.steps.contains(&Step::Compose) || self.steps.contains(&Step::ComposeOnEtcd) {
            compose::install()?;
        }
        if self.steps.contains(&Step::Vm) { vm::install() } else { Ok(()) }
    }

    /// Runs clippy and rustdoc. Their output appears only in a failure, so that it does not mix with that of the tests.
    fn lint(&self, cargo: fn() -> Command) {
        let check = |step: Step, command: &mut Command| self.step(step, || run::output(command).map(drop));
        let clippy = ["clippy", "--quiet", "--workspace", "--all-targets", "--keep-going", "--", "-D", "warnings"];
        check(Step::Lints, cargo().args(clippy));
        check(Step::FuzzTargets, cargo().args(fuzz::LINT).env("CARGO_TARGET_DIR", run::target()));
        // rustdoc finds broken links. Private items are included, because public docs link to them.
        let doc = ["doc", "--quiet", "--workspace", "--keep-going", "--no-deps", "--document-private-items"];
        check(Step::Rustdoc, cargo().args(doc).env("RUSTDOCFLAGS", "-D warnings -A rustdoc::private-intra-doc-links"));
    }

    /// Runs the test programs of the chosen steps among `steps`, side by side.
    fn tests(&self, programs: &[Program], steps: &[Step]) {
        let chosen: Vec<Step> = steps.iter().copied().filter(|step| self.steps.contains(step)).collect();
        if chosen.is_empty() {
            return;
        }
        let tested =
            self.record(&names(&chosen), || lanes::run(&jobs::lanes(programs, &chosen)?, |text| print!("{text}")));
        if let Some(Summary { passed, repeated }) = tested {
            let mut report = self.report.lock().unwrap_or_else(PoisonError::into_inner);
            report.summary.passed += passed;
            report.summary.repeated.extend(repeated);
        }
    }

    /// Does the work of a step, if the step is chosen.
    fn step(&self, step: Step, work: impl FnOnce() -> Result<(), String>) {
        if self.steps.contains(&step) {
            self.record(&names(&[step]), work);
        }
    }

    /// Does some work, prints its time and its failure, and adds both to the report.
    fn record<T>(&self, name: &str, work: impl FnOnce() -> Result<T, String>) -> Option<T> {
        let start = Instant::now();
        run::step(name);
        let done = work();
        let verdict = if done.is_ok() { "done" } else { "FAILED" };
        let time = format!("==> {name}: {verdict} after {:.1} s", start.elapsed().as_secs_f64());
        eprintln!("{time}");
        let mut report = self.report.lock().unwrap_or_else(PoisonError::into_inner);
        report.times.push(time);
        if let Err(problem) = &done {
            eprintln!("{problem}");
            report.failures.push(format!("{name}: {problem}"));
        }
        done.ok()
    }
}

/// The names of steps, as a user types them.
fn names(steps: &[Step]) -> String {
    STEPS.iter().filter(|(_, step)| steps.contains(step)).map(|(name, _)| *name).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_steps_or_a_filter() {
        let mut of_ci = STEPS.map(|(_, step)| step).to_vec();
        of_ci.retain(|step| ![Step::Rustdoc, Step::MoreChaos].contains(step));
        assert_eq!(parse(&[]), Ok(Some(of_ci)));
        assert_eq!(parse(&["more-chaos"]), Ok(Some(vec![Step::MoreChaos])));
        assert_eq!(parse(&["vm", "unit"]), Ok(Some(vec![Step::Unit, Step::Vm])));
        assert_eq!(parse(&["recovery::", "--nocapture"]), Ok(None));
        assert!(parse(&["unit", "lint"]).is_err_and(|error| error.contains("no step \"lint\"")));
    }

    #[test]
    fn a_failed_step_is_reported_and_later_steps_run() {
        let suite = Suite { steps: vec![Step::Demo, Step::Vm], report: Mutex::default() };
        suite.step(Step::Demo, || Err("the test's first problem".to_owned()));
        suite.step(Step::Compose, || panic!("this step is not chosen"));
        suite.step(Step::Vm, || Err("the test's second problem".to_owned()));
        let failures = suite.report.into_inner().expect("a report").failures;
        assert_eq!(failures, ["demo: the test's first problem", "vm: the test's second problem"]);
    }
}
