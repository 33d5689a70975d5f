//! Builds the workspace's test programs and lists them, so that xtask can run them without `cargo test`.

use crate::run;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether this process has built the binaries together with the tests.
static ARE_BINARIES_BUILT: AtomicBool = AtomicBool::new(false);

/// A compiled test program.
pub struct Program {
    /// The directory of its package. The tests expect to run there.
    pub dir: PathBuf,
    /// The name of its file in `tests/` or of its binary; empty for a library's own tests.
    pub name: String,
    /// The compiled file.
    pub executable: PathBuf,
}

/// Builds the binaries, unless [`build_everything`] has built them.
///
/// # Errors
/// When they do not compile.
pub fn build_binaries() -> Result<(), String> {
    if ARE_BINARIES_BUILT.load(Ordering::Relaxed) { Ok(()) } else { run::cargo(&["build", "--workspace", "--bins"]) }
}

/// Builds the binaries and the tests in one run. The tests turn on a feature of the store, so two runs would compile
/// the store and all crates above it twice.
///
/// # Errors
/// When they do not compile.
pub fn build_everything() -> Result<(), String> {
    run::cargo(&["build", "--workspace", "--bins", "--tests"])?;
    ARE_BINARIES_BUILT.store(true, Ordering::Relaxed);
    Ok(())
}

/// Builds the tests of the whole workspace, as `cargo test --workspace` does, and lists them.
///
/// It always builds the whole workspace: with `--package`, cargo would choose other features for the dependencies and
/// build them again.
///
/// # Errors
/// When the tests do not compile.
pub fn build() -> Result<Vec<Program>, String> {
    build_some(&[])
}

/// As [`build`], but only for the programs that these arguments of `cargo test` choose.
///
/// # Errors
/// As [`build`].
pub fn build_some(choice: &[&str]) -> Result<Vec<Program>, String> {
    let mut build = run::cargo_command();
    build.args(["test", "--workspace", "--no-run", "--message-format", "json-render-diagnostics"]).args(choice);
    let built = build.stdin(Stdio::null()).stderr(Stdio::inherit()).output();
    let built = built.map_err(|e| format!("start cargo test --no-run: {e}"))?;
    if !built.status.success() {
        return Err(format!("building the tests failed: {}", built.status));
    }
    let programs: Vec<Program> = String::from_utf8_lossy(&built.stdout).lines().filter_map(program).collect();
    if programs.is_empty() { Err("cargo test --no-run names no test program".to_owned()) } else { Ok(programs) }
}

/// Reads a line of cargo's JSON report. Returns the test program that the line describes, if any.
/// Format: doc.rust-lang.org/cargo/reference/external-tools.html.
fn program(line: &str) -> Option<Program> {
    let profile = line.split_once(r#""profile":{"#)?.1.split('}').next()?;
    if !line.contains(r#""reason":"compiler-artifact""#) || !profile.contains(r#""test":true"#) {
        return None;
    }
    let target = &line[line.find(r#""target":{"#)?..];
    let name = match text(target, r#""kind":[""#)? {
        "lib" => "",
        _ => text(target, r#""name":""#)?,
    };
    let dir = Path::new(text(line, r#""manifest_path":""#)?).parent()?.to_path_buf();
    Some(Program { dir, name: name.to_owned(), executable: text(line, r#""executable":""#)?.into() })
}

/// The text between `before` and the next quotation mark.
fn text<'a>(line: &'a str, before: &str) -> Option<&'a str> {
    line.split_once(before)?.1.split('"').next()
}

#[cfg(test)]
mod tests {
    use super::program;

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
