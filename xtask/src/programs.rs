//! Builds the workspace's test programs and lists them, so that xtask can run them without `cargo test`.
//!
//! Every build for this machine is of the whole workspace: with `--package`, cargo would choose other features for the
//! dependencies and build them again.

use crate::platform::Platform;
use crate::{dist, run};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

/// The name of the program whose modules are a crate's integration tests.
const INTEGRATION: &str = "integration";

/// The result of [`build_everything`], once this process has called it.
static BUILT: OnceLock<Vec<Program>> = OnceLock::new();

/// A compiled test program, or one module of a program with the name [`INTEGRATION`]. Such a module runs in a process
/// of its own, so that a crash or a leak in another module does not affect it.
#[derive(Clone)]
pub struct Program {
    /// The directory of its package. The tests expect to run there.
    pub dir: PathBuf,
    /// The name of its file in `tests/` or of its binary; empty for a library's own tests.
    pub name: String,
    /// The compiled file.
    pub executable: PathBuf,
    /// Whether the tests are those inside a library or a binary.
    pub has_unit_tests: bool,
    /// The beginning of the names of its tests: `MODULE::`, or nothing for a whole program.
    prefix: String,
}

impl Program {
    /// The full names of the tests that these arguments of a test program choose.
    ///
    /// # Errors
    /// When the program cannot list its tests.
    pub fn tests(&self, arguments: &[&str]) -> Result<Vec<String>, String> {
        let listed = run::output(run::outside_of_xtask(&self.executable).args(arguments).arg("--list"))?;
        let names = listed.lines().filter_map(|line| line.strip_suffix(": test"));
        Ok(names.filter(|name| name.starts_with(&self.prefix)).map(str::to_owned).collect())
    }

    /// The package's directory, relative to the root of the source tree.
    pub fn package(&self) -> String {
        self.dir.strip_prefix(run::root()).unwrap_or(&self.dir).display().to_string()
    }

    /// One part for each top-level module that has some of these tests.
    fn modules(&self, tests: &[String]) -> Result<Vec<Program>, String> {
        let mut modules = BTreeSet::new();
        for test in tests {
            let (module, _) = test
                .split_once("::")
                .ok_or_else(|| format!("{}: move the test {test} into a module", self.package()))?;
            modules.insert(module);
        }
        let part = |module: &str| Program { name: module.to_owned(), prefix: format!("{module}::"), ..self.clone() };
        Ok(modules.into_iter().map(part).collect())
    }
}

/// Builds the binaries, unless [`build_everything`] has built them.
///
/// # Errors
/// When they do not compile.
pub fn build_binaries() -> Result<(), String> {
    if BUILT.get().is_some() { Ok(()) } else { run::cargo(&["build", "--workspace", "--bins"]) }
}

/// Builds the binaries and all tests, and lists the tests' programs. A second call does not start cargo.
///
/// # Errors
/// When they do not compile.
pub fn build_everything() -> Result<&'static [Program], String> {
    if let Some(built) = BUILT.get() {
        return Ok(built);
    }
    let mut parts = Vec::new();
    for program in build_with_binaries(&["--tests"])? {
        if program.name == INTEGRATION {
            parts.extend(program.modules(&program.tests(&[])?)?);
        } else {
            parts.push(program);
        }
    }
    parts.sort_by(|a, b| (&a.dir, &a.name).cmp(&(&b.dir, &b.name)));
    Ok(BUILT.get_or_init(|| parts))
}

/// Builds the binaries and the test program with this name.
///
/// # Errors
/// When they do not compile.
pub fn build_one(name: &str) -> Result<Program, String> {
    let built = build_with_binaries(&["--test", name])?;
    built.into_iter().find(|program| program.name == name).ok_or_else(|| format!("there is no test program {name}"))
}

/// Builds the binaries and the chosen tests in one run. The tests turn on features such as `failpoints`, so two runs
/// would compile many crates twice.
fn build_with_binaries(choice: &[&str]) -> Result<Vec<Program>, String> {
    build_tests(Platform::Native.cargo_build().args(["--workspace", "--bins"]).args(choice))
}

/// Builds only the node's integration tests, and on request the programs of a release. Returns the path of these tests'
/// program.
///
/// # Errors
/// When they do not compile.
pub fn build_node_tests(platform: Platform, needs_programs: bool) -> Result<PathBuf, String> {
    let mut build = platform.cargo_build();
    build.args(["--package=minipod-nodeagent", "--test", INTEGRATION]);
    if needs_programs {
        build.args(["multicall", "podshim", "pause"].map(|name| format!("--package=minipod-{name}")));
        build.args(dist::PROGRAMS.map(|name| format!("--bin={name}")));
    }
    let found = build_tests(&mut build)?.into_iter().find(|program| program.package() == "nodeagent");
    found.map(|program| program.executable).ok_or_else(|| "cargo build names no tests of the node".to_owned())
}

/// Runs `cargo build`, and returns its test programs. There is at least one.
fn build_tests(build: &mut Command) -> Result<Vec<Program>, String> {
    build.args(["--message-format", "json-render-diagnostics"]);
    let built = build.stdin(Stdio::null()).stderr(Stdio::inherit()).output();
    let built = built.map_err(|e| format!("start cargo build: {e}"))?;
    if !built.status.success() {
        return Err(format!("building the tests failed: {}", built.status));
    }
    let programs: Vec<Program> = String::from_utf8_lossy(&built.stdout).lines().filter_map(program).collect();
    if programs.is_empty() { Err("cargo build names no test program".to_owned()) } else { Ok(programs) }
}

/// Reads a line of cargo's JSON report. Returns the test program that the line describes, if any.
/// Format: doc.rust-lang.org/cargo/reference/external-tools.html.
fn program(line: &str) -> Option<Program> {
    let profile = line.split_once(r#""profile":{"#)?.1.split('}').next()?;
    if !line.contains(r#""reason":"compiler-artifact""#) || !profile.contains(r#""test":true"#) {
        return None;
    }
    let target = &line[line.find(r#""target":{"#)?..];
    let kind = text(target, r#""kind":[""#)?;
    let name = if kind == "lib" { "" } else { text(target, r#""name":""#)? };
    let dir = Path::new(text(line, r#""manifest_path":""#)?).parent()?.to_path_buf();
    let executable = text(line, r#""executable":""#)?.into();
    Some(Program { dir, name: name.to_owned(), executable, has_unit_tests: kind != "test", prefix: String::new() })
}

/// The text between `before` and the next quotation mark.
fn text<'a>(line: &'a str, before: &str) -> Option<&'a str> {
    line.split_once(before)?.1.split('"').next()
}

#[cfg(test)]
mod tests {
    use super::{Program, program};

    #[test]
    fn each_test_is_in_exactly_one_module() {
        let executable = std::env::current_exe().expect("this program");
        let whole =
            Program { dir: "/w".into(), name: String::new(), executable, has_unit_tests: false, prefix: String::new() };
        let mut all = whole.tests(&[]).expect("listed");
        let modules = whole.modules(&all).expect("modules");
        assert!(modules.iter().any(|module| module.name == "lanes"));
        let mut of_modules: Vec<String> =
            modules.iter().flat_map(|module| module.tests(&[]).expect("listed")).collect();
        all.sort();
        of_modules.sort();
        assert_eq!(of_modules, all);
        assert!(whole.modules(&["outside".to_owned()]).is_err());
    }

    #[test]
    fn test_programs_are_found_in_cargos_report() {
        let line = |kind: &str, test: &str| {
            format!(
                r#"{{"reason":"compiler-artifact","package_id":"path+file:///w/store#minipod-store@0.1.0","manifest_path":"/w/store/Cargo.toml","target":{{"kind":["{kind}"],"crate_types":["bin"],"name":"crash","src_path":"/w/store/tests/crash.rs","test":true}},"profile":{{"opt_level":"0","test":{test}}},"features":[],"filenames":["/t/crash-1"],"executable":"/t/crash-1","fresh":true}}"#
            )
        };
        let found = program(&line("test", "true")).map(|found| (found.dir, found.name, found.executable));
        assert_eq!(found, Some(("/w/store".into(), "crash".to_owned(), "/t/crash-1".into())));
        assert_eq!(program(&line("lib", "true")).map(|found| found.name).as_deref(), Some(""));
        assert_eq!(program(&line("bin", "true")).map(|found| found.name).as_deref(), Some("crash"));
        for (kind, test) in [("bin", "false"), ("test", "false")] {
            assert!(program(&line(kind, test)).is_none(), "{kind} {test}");
        }
        assert!(program(r#"{"reason":"build-finished","success":true}"#).is_none());
    }
}
