//! `upgrade-test`: upgrades running clusters of version 0.1.0 to the programs of this tree.

use crate::{images, run, setup};
use std::path::PathBuf;
use std::process::Command;

/// The commit of version 0.1.0.
const FIRST_RELEASE: &str = "892139e";
/// The environment variable that names a directory with the programs of version 0.1.0. If it is unset, xtask builds
/// them.
const PROGRAMS: &str = "MINIPOD_FIRST_RELEASE_BIN";

/// Builds both versions, and runs `tests/tests/upgrade.rs`.
///
/// # Errors
/// When a build or a test fails.
pub fn test() -> Result<(), String> {
    setup::install(setup::BASE)?;
    let old = match std::env::var_os(PROGRAMS).map(PathBuf::from) {
        Some(dir) => dir.canonicalize().map_err(|e| format!("{PROGRAMS}={}: {e}", dir.display()))?,
        None => build_first_release()?,
    };
    run::step("build the binaries");
    crate::programs::build_binaries()?;
    images::build_base()?;
    run::step("upgrade");
    let test = ["test", "--workspace", "--test", "upgrade", "--", "--include-ignored"];
    run::command(run::cargo_command().args(test).env(PROGRAMS, old))
}

/// Builds the commit `FIRST_RELEASE` in `target/first-release`. Returns the directory of its programs.
fn build_first_release() -> Result<PathBuf, String> {
    run::step("build version 0.1.0");
    let dir = run::target().join("first-release");
    std::fs::create_dir_all(&dir).map_err(|e| format!("create {}: {e}", dir.display()))?;
    // `git archive` gives each file the commit's time, so in a second run cargo sees no change and compiles nothing.
    let archive = dir.join("source.tar");
    run::command(Command::new("git").args(["archive", FIRST_RELEASE, "-o"]).arg(&archive).current_dir(run::root()))
        .map_err(|e| format!("{e}: fetch the whole history, or name the programs in {PROGRAMS}"))?;
    run::command(Command::new("tar").arg("xf").arg(&archive).current_dir(&dir))?;
    let build = ["build", "--locked", "--workspace", "--bins", "--target-dir", "target"];
    // The old source lies inside the current tree, so cargo also reads the current `.cargo/config.toml`. Turn off the
    // compiler wrapper that this file sets: it is not meant for the old code.
    run::command(run::cargo_command().args(build).env("RUSTC_WORKSPACE_WRAPPER", "").current_dir(&dir))?;
    let mut built = run::entries(&dir.join("target"))?.into_iter().map(|platform| platform.join("debug"));
    built
        .find(|dir| dir.join("minictl").is_file())
        .ok_or_else(|| format!("{} has no minictl after the build", dir.display()))
}
