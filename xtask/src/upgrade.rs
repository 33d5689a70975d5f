//! `upgrade-test`: upgrades running clusters of the earlier releases to the programs of this tree.

use crate::{images, run, setup};
use std::path::PathBuf;
use std::process::Command;

/// An earlier release.
struct Release {
    version: &'static str,
    commit: &'static str,
    /// The environment variable that names a directory with its programs. If it is unset, xtask builds them.
    variable: &'static str,
    /// The modules of `tests/tests/upgrade` that start from it.
    tests: &'static [&'static str],
}

const RELEASES: [Release; 3] = [
    Release { version: "0.1.0", commit: "892139e", variable: "MINIPOD_FIRST_RELEASE_BIN", tests: &["first_release::"] },
    Release {
        version: "0.1.1",
        commit: "43d67794",
        variable: "MINIPOD_SECOND_RELEASE_BIN",
        tests: &["second_release::", "disagreeing::"],
    },
    Release {
        version: "0.1.2",
        commit: "bd4dcf0b",
        variable: "MINIPOD_THIRD_RELEASE_BIN",
        tests: &["third_release::"],
    },
];

/// Builds the earlier releases, and runs `tests/tests/upgrade`. `only` chooses one release by its version or commit.
///
/// # Errors
/// When `only` names no release, or a build or a test fails.
pub fn test(only: Option<&str>) -> Result<(), String> {
    let only = only.map(find).transpose()?;
    setup::install(setup::BASE)?;
    setup::install(setup::CHAOS)?;
    run::step("build the binaries");
    let mut test = crate::programs::build_one("upgrade")?.command();
    match only {
        Some(release) => test.env(release.variable, programs(release)?).args(release.tests),
        None => test.envs(earlier_programs()?),
    };
    images::build_base()?;
    run::step("upgrade");
    run::command(test.arg("--include-ignored"))
}

/// The directory with the programs of each earlier release, and the variable that names it. Builds what is missing.
///
/// # Errors
/// When a variable names no directory, or a build fails.
pub fn earlier_programs() -> Result<Vec<(&'static str, PathBuf)>, String> {
    RELEASES.iter().map(|release| Ok((release.variable, programs(release)?))).collect()
}

fn find(name: &str) -> Result<&'static Release, String> {
    let found = RELEASES.iter().find(|release| name == release.version || name == release.commit);
    let versions = RELEASES.map(|release| release.version).join(", ");
    found.ok_or_else(|| format!("there is no earlier release {name:?}: want one of {versions}"))
}

fn programs(release @ Release { variable, .. }: &Release) -> Result<PathBuf, String> {
    match std::env::var_os(variable).map(PathBuf::from) {
        Some(dir) => dir.canonicalize().map_err(|e| format!("{variable}={}: {e}", dir.display())),
        None => build(release),
    }
}

/// Builds a release in `target/releases/VERSION`. Returns the directory of its programs.
fn build(Release { version, commit, variable, .. }: &Release) -> Result<PathBuf, String> {
    run::step(&format!("build version {version}"));
    let dir = run::target().join("releases").join(version);
    std::fs::create_dir_all(&dir).map_err(|e| format!("create {}: {e}", dir.display()))?;
    // `git archive` gives each file the commit's time, so in a second run cargo sees no change and compiles nothing.
    let archive = dir.join("source.tar");
    run::command(Command::new("git").args(["archive", commit, "-o"]).arg(&archive).current_dir(run::root()))
        .map_err(|e| format!("{e}: fetch the whole history, or name the programs in {variable}"))?;
    run::command(Command::new("tar").arg("xf").arg(&archive).current_dir(&dir))?;
    let build = ["build", "--locked", "--workspace", "--bins", "--target-dir", "target"];
    // The old source lies inside the current tree, so cargo also reads the current `.cargo/config.toml`. Turn off the
    // compiler wrapper that this file sets, unless the release has its own.
    let mut cargo = run::cargo_command();
    if !dir.join(".cargo/rustc").exists() {
        cargo.env("RUSTC_WORKSPACE_WRAPPER", "");
    }
    // These sources never change, and no test reads their backtraces.
    cargo.env("CARGO_INCREMENTAL", "0").env("CARGO_PROFILE_DEV_DEBUG", "false");
    run::command(cargo.args(build).current_dir(&dir))?;
    let mut built = run::entries(&dir.join("target"))?.into_iter().map(|platform| platform.join("debug"));
    built
        .find(|dir| dir.join("minictl").is_file())
        .ok_or_else(|| format!("{} has no minictl after the build", dir.display()))
}
