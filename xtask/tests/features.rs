//! Checks that the tests of each crate get the same features as the tests of the whole workspace. Otherwise cargo
//! compiles a crate, and all that use it, once more for each command.

use std::collections::BTreeSet;
use std::process::Command;

/// The lines of `cargo tree` with these arguments, without duplicates.
fn tree(arguments: &[&str]) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--locked", "--offline", "--prefix=none"]).args(arguments);
    let output = cargo.output().expect("cargo starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().filter(|line| !line.is_empty()).map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

/// Each crate that the tests of these packages compile, with its features.
fn features(packages: &str) -> BTreeSet<String> {
    tree(&[packages, "--edges=normal,build,dev", "--format={p} [{f}]"])
}

fn name(line: &str) -> &str {
    line.split(' ').next().unwrap_or(line)
}

#[test]
fn the_tests_of_each_crate_have_the_features_of_the_workspace() {
    let whole = features("--workspace");
    let members = tree(&["--workspace", "--depth=0"]);
    assert!(members.len() > 40, "{members:?}");

    let mut wanted = BTreeSet::new();
    // The fuzz targets have no tests.
    for member in members.iter().map(|line| name(line)).filter(|member| *member != "minipod-fuzz") {
        for other in features(&format!("--package={member}")).difference(&whole) {
            let place = if members.iter().any(|line| name(line) == name(other)) {
                format!("the dev-dependencies of {member}")
            } else {
                format!("libs/test-features/Cargo.toml, which {member} needs as a dev-dependency")
            };
            let right = whole.iter().filter(|line| name(line) == name(other));
            wanted.extend(right.map(|line| format!("{line} in {place}")));
        }
    }

    assert!(wanted.is_empty(), "turn on these features:\n  {}", Vec::from_iter(wanted).join("\n  "));
}

#[test]
fn a_release_build_enables_no_test_features() {
    let released = tree(&["--workspace", "--edges=normal,build", "--format={p} [{f}]"]);
    assert!(released.iter().any(|line| name(line) == "minipod-store"), "{released:?}");
    for word in ["failpoints", "injected-bugs", "fake", "shifts", "minipod-test-features"] {
        assert_eq!(released.iter().find(|line| line.contains(word)), None);
    }
}
