//! Builds the workspace's binaries and test binaries, so that xtask can run the tests without `cargo test`.
//!
//! Every debug build includes a test. Cargo then turns on the test features, so that all commands share one set of
//! compiled crates (see `libs/test-features/Cargo.toml`).

use crate::dist::{self, Profile};
use crate::platform::Platform;
use crate::run;
use crate::workspace::{self, INTEGRATION, Target, TargetKind, text_after};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// The environment variable with the path of [`Built::report`]. An xtask that runs as a job of `cargo xtask test` reads
/// this file and builds nothing, because clippy may hold cargo's lock for minutes.
pub const BUILT_VARIABLE: &str = "MINIPOD_XTASK_BUILT";

/// The smallest test binary. Builds of ordinary binaries include it to enable the test features.
const SMALLEST_TEST: &str = "--test=features";

/// The binaries that a single-machine cluster needs.
pub const OF_CLUSTER: &[&str] =
    &["minipod-apiserver", "minipod-scheduler", "minipod-nodeagent", "minipod-podshim", "minipod-pause", "minictl"];

/// The binaries from other crates that integration tests start. Each row has the tests' directory, their test binary or
/// module (empty for all), and the binaries needed. Cargo builds those of the tests' own crate automatically.
const STARTED_BY_TESTS: &[(&str, &str, &[&str])] = &[
    ("nodeagent", "", &["minipod-podshim", "minipod-pause"]),
    ("nodeagent", "accounts", OF_CLUSTER),
    ("nodeagent/podshim", "", &["minipod-pause"]),
    ("tests", "", OF_CLUSTER),
    ("tests", "", &["minipod-store"]),
    ("tests", "app_move_faults", WITH_FAILPOINTS),
    ("tests", "chaos", WITH_FAILPOINTS),
    ("tests", "compose", &["minipod"]),
    ("tests", "install", &["minipod"]),
    ("tests/bench", "", OF_CLUSTER),
    ("tests/operator", "", OF_CLUSTER),
];

const WITH_FAILPOINTS: &[&str] = &["minipod-apiserver-failpoints", "minipod-nodeagent-failpoints"];

/// A compiled test binary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TestBinary {
    /// Its crate's directory. The tests expect to run there.
    pub dir: String,
    pub kind: TargetKind,
    /// As [`Target::name`].
    pub name: String,
    pub executable: PathBuf,
}

impl TestBinary {
    /// The command that starts the binary, without arguments.
    pub fn command(&self) -> Command {
        let mut command = run::outside_of_xtask(&self.executable);
        command.current_dir(run::root().join(&self.dir));
        command
    }

    /// The full names of the tests that these test harness arguments select.
    ///
    /// # Errors
    /// When the binary cannot list its tests.
    pub fn tests(&self, arguments: &[&str]) -> Result<Vec<String>, String> {
        let listed = run::output(self.command().args(arguments).arg("--list"))?;
        Ok(listed.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }

    /// As [`TestBinary::tests`], in two lists: the tests that run with these arguments, and those that are ignored.
    ///
    /// # Errors
    /// When the binary cannot list its tests.
    pub fn active_and_ignored(&self, arguments: &[&str]) -> Result<(Vec<String>, Vec<String>), String> {
        let takes_ignored =
            arguments.iter().any(|argument| argument.ends_with("-ignored") && argument.starts_with("--"));
        let ignored = if takes_ignored { Vec::new() } else { self.tests(&["--ignored"])? };
        Ok(self.tests(arguments)?.into_iter().partition(|test| !ignored.contains(test)))
    }
}

/// The result of one or more builds.
#[derive(Default)]
pub struct Built {
    /// Cargo's messages, in JSON.
    pub report: String,
}

impl Built {
    /// The test binaries, sorted by directory and name.
    pub fn programs(&self) -> Vec<TestBinary> {
        let mut programs: Vec<TestBinary> = self.report.lines().filter_map(program).collect();
        programs.sort_by(|a, b| (&a.dir, &a.name).cmp(&(&b.dir, &b.name)));
        programs.dedup();
        programs
    }

    /// The test binary with this name in the crate at `dir`.
    ///
    /// # Errors
    /// When the build has no such binary.
    pub fn program(&self, dir: &str, name: &str) -> Result<TestBinary, String> {
        let found = self.programs().into_iter().find(|program| program.dir == dir && program.name == name);
        found.ok_or_else(|| format!("{dir} has no test program {name}"))
    }

    /// Runs cargo, and adds its messages to the report.
    fn add(&mut self, cargo: &mut Command) -> Result<(), String> {
        if let Some(file) = std::env::var_os(BUILT_VARIABLE) {
            self.report = run::read(file.as_ref())?;
            return Ok(());
        }
        cargo.arg("--message-format=json-render-diagnostics");
        let built = cargo.stdin(Stdio::null()).stderr(Stdio::inherit()).output();
        let built = built.map_err(|e| format!("start {}: {e}", run::shown(cargo)))?;
        self.report.push_str(&String::from_utf8_lossy(&built.stdout));
        if built.status.success() { Ok(()) } else { Err(format!("{} failed: {}", run::shown(cargo), built.status)) }
    }
}

/// Builds the binaries with these names.
///
/// # Errors
/// When they do not compile.
pub fn build_binaries(names: &[&str]) -> Result<(), String> {
    let binaries = names.iter().map(|name| format!("--bin={name}"));
    Built::default().add(run::cargo_command().args(["build", "--workspace", SMALLEST_TEST]).args(binaries))
}

/// Builds all binaries and all tests.
///
/// # Errors
/// When they do not compile.
pub fn build_everything() -> Result<Built, String> {
    let mut built = Built::default();
    built.add(run::cargo_command().args(["build", "--workspace", "--bins", "--tests"]))?;
    Ok(built)
}

/// Builds test binaries and the binaries that they start. Each target comes with the modules whose tests will run.
///
/// # Errors
/// When they do not compile.
pub fn build(targets: &BTreeMap<Target, Vec<String>>) -> Result<Built, String> {
    let binaries: Vec<&str> = targets.iter().flat_map(|(target, modules)| started_by(target, modules)).collect();
    if !binaries.is_empty() {
        build_binaries(&binaries)?;
    }

    // Cargo would apply each argument to all packages of a command.
    let mut packages: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for target in targets.keys() {
        packages.entry(target.argument()).or_default().push(format!("--package={}", target.package));
    }

    let mut built = Built::default();
    for (argument, packages) in packages {
        built.add(run::cargo_command().args(["test", "--no-run", &argument]).args(packages))?;
    }
    Ok(built)
}

/// Builds the named test binary of the `tests` crate, and the binaries that it starts.
///
/// # Errors
/// When they do not compile.
pub fn build_one(name: &str) -> Result<TestBinary, String> {
    let targets = workspace::crates()?.into_iter().flat_map(|member| member.targets);
    let chosen = targets.filter(|target| target.dir == "tests" && target.name == name);
    build(&chosen.map(|target| (target, Vec::new())).collect())?.program("tests", name)
}

/// The binaries from other crates that these modules of a target start.
fn started_by(target: &Target, modules: &[String]) -> Vec<&'static str> {
    let is_chosen = |part: &str| part.is_empty() || part == target.name || modules.iter().any(|module| module == part);
    let rows = STARTED_BY_TESTS.iter().filter(|(dir, part, _)| *dir == target.dir && is_chosen(part));
    if target.kind == TargetKind::Test { rows.flat_map(|row| row.2).copied().collect() } else { Vec::new() }
}

/// Builds only the node's integration tests, and optionally the release binaries, with the quick profile. Returns the
/// path of the test binary.
///
/// # Errors
/// When they do not compile.
pub fn build_node_tests(platform: Platform, needs_programs: bool) -> Result<PathBuf, String> {
    let mut build = platform.cargo_build();
    build.args([Profile::Quick.argument(), "--package=minipod-nodeagent", "--test", INTEGRATION]);
    if needs_programs {
        build.args(["multicall", "podshim", "pause"].map(|name| format!("--package=minipod-{name}")));
        build.args(dist::PROGRAMS.map(|name| format!("--bin={name}")));
    }
    let mut built = Built::default();
    built.add(&mut build)?;
    Ok(built.program("nodeagent", INTEGRATION)?.executable)
}

/// Reads a line of cargo's JSON report. Returns the test binary that the line describes, if any. Format:
/// doc.rust-lang.org/cargo/reference/external-tools.html.
fn program(line: &str) -> Option<TestBinary> {
    let profile = line.split_once(r#""profile":{"#)?.1.split('}').next()?;
    if !line.contains(r#""reason":"compiler-artifact""#) || !profile.contains(r#""test":true"#) {
        return None;
    }
    let (kind, name) = TargetKind::with_name(line.split_once(r#""target":{"kind":[""#)?.1)?;
    let dir = workspace::manifest_directory(text_after(line, r#""manifest_path":""#)?)?;
    Some(TestBinary { dir, kind, name: name.to_owned(), executable: text_after(line, r#""executable":""#)?.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_binaries_are_found_in_cargo_output() {
        let line = |kind: &str, test: &str| {
            format!(
                r#"{{"reason":"compiler-artifact","package_id":"path+file:///w/store#minipod-store@0.1.0","manifest_path":"/w/store/Cargo.toml","target":{{"kind":["{kind}"],"crate_types":["bin"],"name":"crash","src_path":"/w/store/tests/crash.rs","test":true}},"profile":{{"opt_level":"0","test":{test}}},"features":[],"filenames":["/t/crash-1"],"executable":"/t/crash-1","fresh":true}}"#
            )
        };
        let found = program(&line("test", "true")).map(|found| (found.dir, found.name, found.executable));
        assert_eq!(found, Some(("/w/store".into(), "crash".to_owned(), "/t/crash-1".into())));
        assert_eq!(program(&line("lib", "true")).map(|found| found.name).as_deref(), Some("lib"));
        assert_eq!(program(&line("bin", "true")).map(|found| found.name).as_deref(), Some("crash"));

        for (kind, test) in [("bin", "false"), ("test", "false")] {
            assert!(program(&line(kind, test)).is_none(), "{kind} {test}");
        }
        assert!(program(r#"{"reason":"build-finished","success":true}"#).is_none());
    }

    #[test]
    fn a_test_gets_only_the_binaries_that_it_starts() {
        let targets: Vec<Target> = workspace::crates().expect("crates").into_iter().flat_map(|c| c.targets).collect();
        let started = |dir: &str, name: &str, module: &str| {
            let target = targets.iter().find(|target| target.dir == dir && target.name == name).expect(name);
            started_by(target, &[module.to_owned()])
        };
        assert_eq!(started("nodeagent", "lib", "pod"), [""; 0]);
        assert_eq!(started("nodeagent", INTEGRATION, "life"), ["minipod-podshim", "minipod-pause"]);
        assert!(started("nodeagent", INTEGRATION, "accounts").contains(&"minipod-apiserver"));
        assert!(started("tests", "chaos", "faults").contains(&"minipod-apiserver-failpoints"));
        assert!(!started("tests", INTEGRATION, "recovery").contains(&"minipod-apiserver-failpoints"));
    }
}
