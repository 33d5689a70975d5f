//! Finds tests that `cargo xtask test` would never run: those in a file that no test binary includes, and the examples
//! in doc comments.

use super::sources;
use crate::run;
use crate::workspace::Crate;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The code fence labels that make rustdoc treat a block as a test. `no_run` is a test that only compiles.
const DOC_TESTS: [&str; 5] = ["", "rust", "no_run", "should_panic", "compile_fail"];

/// # Errors
/// When a source of these crates has such a test.
pub fn check(crates: &[Crate]) -> Result<(), String> {
    let targets = crates.iter().flat_map(|member| &member.targets);
    let compiled: BTreeSet<PathBuf> = targets.flat_map(|target| sources::tests_by_file(target).into_keys()).collect();
    let mut files = BTreeSet::new();
    crates.iter().try_for_each(|member| add_sources(&run::root().join(&member.dir), &mut files))?;
    let mut problems = Vec::new();
    for file in files {
        let advice = advice_for(&run::read(&file)?, compiled.contains(&file));
        problems.extend(advice.map(|advice| format!("no job runs the tests of {}: {advice}", file.display())));
    }

    if problems.is_empty() { Ok(()) } else { Err(problems.join("\n")) }
}

fn add_sources(dir: &Path, files: &mut BTreeSet<PathBuf>) -> Result<(), String> {
    for entry in run::entries(dir)? {
        if entry.is_dir() && !entry.is_symlink() && !entry.ends_with("target") {
            add_sources(&entry, files)?;
        } else if entry.extension().is_some_and(|extension| extension == "rs") {
            files.extend(entry.canonicalize());
        }
    }
    Ok(())
}

/// The suggested fix, if the source has a test that would not run.
fn advice_for(source: &str, is_in_test_program: bool) -> Option<&'static str> {
    if !is_in_test_program && source.lines().any(sources::marks_test) {
        return Some("add its line `mod NAME;`, or move them out of a target with `test = false`");
    }
    let docs = source.lines().map(str::trim).filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let mut languages = docs.filter_map(|line| line.trim_start().strip_prefix("```")?.split(',').next()).step_by(2);
    let has_doc_test = languages.any(|language| DOC_TESTS.contains(&language));
    has_doc_test.then_some("make the example in the doc comment a test, or mark its block as `text`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_files_of_a_missing_test_binary_are_reported() {
        let mut crates = crate::workspace::crates().expect("crates");
        assert_eq!(check(&crates), Ok(()));
        crates.retain(|member| member.dir == "xtask");
        crates[0].targets.retain(|target| target.name != "xtask");
        let problems = check(&crates).expect_err("lost tests");
        assert!(problems.contains("xtask/src/suite/lost.rs: add its line"), "{problems}");
        assert!(!problems.contains("features.rs") && !problems.contains("run.rs"), "{problems}");
    }

    #[test]
    fn only_blocks_of_rust_are_doc_tests() {
        let is_lost = |language| advice_for(&format!("/// ```{language}\n/// a\n/// ```\n"), true).is_some();
        assert_eq!(["", "rust,no_run", "text", "yaml"].map(is_lost), [true, true, false, false]);
    }
}
