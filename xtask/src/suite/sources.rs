//! Finds the names of tests in the sources, so that `cargo xtask test NAME` builds only the test binaries with a match.
//!
//! The search may find a name that is not a test, which costs only time. It must find every test: each run that builds
//! all test binaries compares the result with their test lists.

use crate::run;
use crate::workspace::Target;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The full names of the tests that a target may have.
pub fn tests_of(target: &Target) -> Vec<String> {
    tests_by_file(target).into_values().flatten().collect()
}

/// The files of a target, and the full names of their tests.
pub fn tests_by_file(target: &Target) -> BTreeMap<PathBuf, Vec<String>> {
    let mut found = BTreeMap::new();
    search(&target.source, true, "", &mut found);
    found
}

/// Whether a line begins with a test attribute.
pub fn marks_test(line: &str) -> bool {
    ["#[test]", "#[tokio::test"].iter().any(|attribute| line.trim_start().starts_with(attribute))
}

/// Adds a file, its child modules and their tests to `found`. `prefix` is the file's module path. The child modules of
/// a file that `owns_folder` are next to it, and those of other files are in a directory named after the file.
fn search(file: &Path, owns_folder: bool, prefix: &str, found: &mut BTreeMap<PathBuf, Vec<String>>) {
    // A missing file is left to the compiler, so that it does not stop the tests of other crates.
    let Outline { tests, modules } = Outline::of(&run::read(file).unwrap_or_default());
    if let Ok(file) = file.canonicalize() {
        found.entry(file).or_default().extend(tests.iter().map(|test| format!("{prefix}{test}")));
    }

    let beside = file.parent().unwrap_or(file);
    let folder = if owns_folder { beside.to_owned() } else { file.with_extension("") };

    for (module, path) in modules {
        let prefix = format!("{prefix}{module}::");
        let place = folder.join(module.replace("::", "/"));
        match path {
            Some(path) => search(&beside.join(path), true, &prefix, found),
            None if place.with_extension("rs").is_file() => search(&place.with_extension("rs"), false, &prefix, found),
            None => search(&place.join("mod.rs"), true, &prefix, found),
        }
    }
}

/// The tests and the child modules of one file, each with its path within the file.
#[derive(Debug, Default, PartialEq, Eq)]
struct Outline {
    tests: Vec<String>,
    /// The modules that have their own files, with the value of their attribute `path`.
    modules: Vec<(String, Option<String>)>,
}

impl Outline {
    /// Reads a file as rustfmt lays it out.
    fn of(source: &str) -> Outline {
        let mut outline = Outline::default();
        // The inline modules around the current line, with their indentation.
        let mut open: Vec<(&str, usize)> = Vec::new();
        let mut path = None;
        let mut is_test = false;
        let mut has_macro_of_tests = false;

        for line in source.lines() {
            let code = line.trim_start();
            let indentation = line.len() - code.len();
            let code = code.split(" //").next().unwrap_or(code).trim_end();
            is_test |= marks_test(code);

            // Before rustfmt has run, a function may be on the line of its attribute.
            let code = code.strip_prefix("#[").and_then(|rest| Some(rest.split_once("] ")?.1)).unwrap_or(code);
            let within = |name: &str| open.iter().map(|(module, _)| format!("{module}::")).collect::<String>() + name;
            let item = code.strip_prefix("pub").and_then(|rest| Some(rest.split_once(' ')?.1)).unwrap_or(code);
            if let Some(value) = code.strip_prefix("#[path = \"") {
                path = value.split('"').next().map(str::to_owned);
            } else if let Some(module) = item.strip_prefix("mod ") {
                if let Some(name) = module.strip_suffix(" {") {
                    open.push((name, indentation));
                } else if let Some(name) = module.strip_suffix(';') {
                    outline.modules.push((within(name), path.take()));
                }
            } else if code == "}" && open.last().is_some_and(|(_, depth)| *depth == indentation) {
                open.pop();
            } else if is_test && let Some(function) = item.trim_start_matches("async ").strip_prefix("fn ") {
                is_test = false;
                has_macro_of_tests |= function.starts_with('$');
                outline.tests.extend(words(function).next().filter(|_| !function.starts_with('$')).map(within));
            } else if has_macro_of_tests {
                // Any word after such a macro may be the name of a test.
                outline.tests.extend(words(code).map(within));
            }
        }

        outline
    }
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|letter: char| !letter.is_alphanumeric() && letter != '_').filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outline_has_tests_and_modules_with_their_paths() {
        let source = "pub(crate) mod a; // b\n#[path = \"x/y.rs\"]\nmod b;\nfn helper() {\n}\nmod inner {\n    mod c;\n    \
                      #[tokio::test(start_paused = true)]\n    #[ignore]\n    async fn one() {\n    }\n}\n#[test] fn two() {}";
        let modules = [("a", None), ("b", Some("x/y.rs")), ("inner::c", None)];
        let modules = modules.map(|(name, path)| (name.to_owned(), path.map(str::to_owned))).into();
        assert_eq!(Outline::of(source), Outline { tests: vec!["inner::one".into(), "two".into()], modules });
    }

    #[test]
    fn the_tests_of_this_program_and_of_a_macro_are_found() {
        let targets: Vec<Target> =
            crate::workspace::crates().expect("crates").into_iter().flat_map(|member| member.targets).collect();
        let found = |name: &str| tests_of(targets.iter().find(|target| target.name == name).expect(name));
        assert!(
            found("xtask")
                .contains(&"suite::sources::tests::the_tests_of_this_program_and_of_a_macro_are_found".into())
        );
        assert!(found("chaos").contains(&"faults::f12_kill_leader".into()));
    }
}
