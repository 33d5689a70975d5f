//! `upgrade-test`: upgrades running clusters of the previous release to the binaries built from this tree.

use crate::{debian_root, images, run, setup};
use std::path::PathBuf;
use std::process::Command;

/// The release from which `minictl upgrade` must work. The `structure` test compares each `previous_release` module's
/// header with it.
const PREVIOUS_VERSION: &str = "0.1.3";
const PREVIOUS_COMMIT: &str = "2791dbaf3";
/// The environment variable that points to a directory with its binaries. If it is unset, xtask builds them.
const BINARIES_VARIABLE: &str = "MINIPOD_PREVIOUS_RELEASE_BIN";
/// The environment variable that gives the tests its xtask, which packs that release.
const XTASK_VARIABLE: &str = "MINIPOD_PREVIOUS_RELEASE_XTASK";

/// Builds the previous release, and runs the tests that start from it.
///
/// # Errors
/// When a build or a test fails.
pub fn test() -> Result<(), String> {
    setup::install(setup::BASE)?;
    setup::install(setup::CHAOS)?;
    let variables = binaries()?;

    run::step("upgrade one daemon at a time");
    let mut test = crate::programs::build_one("upgrade")?.command();
    images::build_base()?;
    run::command(test.envs(variables.clone()).arg("--include-ignored"))?;

    run::step("upgrade machines with systemd");
    debian_root::build()?;
    let mut test = crate::programs::build_one("install")?.command();
    run::command(test.envs(variables).args(["--ignored", "previous_release::"]))
}

/// The environment variables that point the tests to the binaries of the previous release. Builds what is missing.
///
/// # Errors
/// When a variable does not point to a directory, or a build fails.
pub fn binaries() -> Result<[(&'static str, PathBuf); 2], String> {
    let binaries = match std::env::var_os(BINARIES_VARIABLE).map(PathBuf::from) {
        Some(dir) => dir.canonicalize().map_err(|e| format!("{BINARIES_VARIABLE}={}: {e}", dir.display()))?,
        None => build("minictl", &["--workspace", "--bins"])?,
    };
    let xtask = build("xtask", &["--package=xtask"])?.join("xtask");

    Ok([(BINARIES_VARIABLE, binaries), (XTASK_VARIABLE, xtask)])
}

/// Checks that git has the commit of the previous release.
///
/// # Errors
/// When it is missing.
pub fn check_history() -> Result<(), String> {
    run::git(&["cat-file", "-e", PREVIOUS_COMMIT])
        .map(drop)
        .map_err(|_| format!("git lacks commit {PREVIOUS_COMMIT}: run `git fetch --unshallow`"))
}

/// Builds the `targets` of the previous release in `target/releases/COMMIT`. Returns the directory of its binaries, one of which
/// is `binary`.
fn build(binary: &str, targets: &[&str]) -> Result<PathBuf, String> {
    run::step(&format!("build version {PREVIOUS_VERSION} ({PREVIOUS_COMMIT}): {}", targets.join(" ")));
    let dir = run::target().join("releases").join(PREVIOUS_COMMIT);
    std::fs::create_dir_all(&dir).map_err(|e| format!("create {}: {e}", dir.display()))?;

    // `git archive` gives each file the commit's time, so in a second run cargo sees no change and compiles nothing.
    let archive = dir.join("source.tar");
    run::command(Command::new("git").args(["archive", PREVIOUS_COMMIT, "-o"]).arg(&archive).current_dir(run::root()))
        .map_err(|e| format!("{e}: fetch the whole history, with `git fetch --unshallow`"))?;
    run::command(Command::new("tar").arg("xf").arg(&archive).current_dir(&dir))?;

    // These sources never change, and no test reads their backtraces.
    let mut cargo = run::cargo_command();
    cargo.env("CARGO_INCREMENTAL", "0").env("CARGO_PROFILE_DEV_DEBUG", "false");
    run::command(cargo.args(["build", "--locked", "--target-dir", "target"]).args(targets).current_dir(&dir))?;
    let mut built = run::entries(&dir.join("target"))?.into_iter().map(|platform| platform.join("debug"));
    built
        .find(|dir| dir.join(binary).is_file())
        .ok_or_else(|| format!("{} has no {binary} after the build", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_release_has_a_version_of_its_own() {
        assert_ne!(env!("CARGO_PKG_VERSION"), PREVIOUS_VERSION, "raise the version in Cargo.toml");
    }
}
