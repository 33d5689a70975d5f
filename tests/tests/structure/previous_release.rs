//! Checks that the code for a mixed cluster serves the release from which `cargo xtask upgrade-test` starts.
//! When that release changes, this test lists the modules to empty or to rewrite.

use std::fs;

use super::{folder, root, rust_files};

const XTASK: &str = include_str!("../../../xtask/src/upgrade.rs");
const MODULE: &str = "previous_release";

#[test]
fn each_module_names_the_release_that_it_serves() {
    let (_, rest) = XTASK.split_once("const PREVIOUS_VERSION: &str = \"").expect("the constant");
    let (version, _) = rest.split_once('"').expect("its value");

    let mut files = Vec::new();
    rust_files(&root(), &mut files);
    let mut roots: Vec<String> = files.iter().map(|file| folder(&file.to_string_lossy())).collect();
    roots.retain(|path| is_module_root(path) && !path.starts_with("tests/tests/structure/"));
    assert!(roots.iter().any(|path| path.starts_with("nodeagent/")), "the scan misses the agent's module: {roots:?}");

    roots.retain(|path| !header_names(&fs::read_to_string(root().join(path)).expect("a source file"), version));
    assert!(roots.is_empty(), "delete what {version} does not need, and name it in the headers of {roots:#?}");
}

#[test]
fn only_the_exact_version_in_the_header_counts() {
    for (source, expected) in [
        ("//! What a mixed cluster\n//! with 1.2.3's agents needs.\n", true),
        ("//! Serves 1.2.3.\n", true),
        ("//! Serves 1.2.30.\n", false),
        ("//! Serves 1.2.2.\n\n// 1.2.3 too", false),
    ] {
        assert_eq!(header_names(source, "1.2.3"), expected, "{source}");
    }
}

fn is_module_root(path: &str) -> bool {
    path.trim_end_matches("/mod.rs").trim_end_matches(".rs").ends_with(MODULE)
}

fn header_names(source: &str, version: &str) -> bool {
    let header = source.lines().take_while(|line| line.starts_with("//!"));
    let mut numbers = header.flat_map(|line| line.split(|letter: char| !letter.is_ascii_digit() && letter != '.'));
    numbers.any(|number| number.trim_end_matches('.') == version)
}
