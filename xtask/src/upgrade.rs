//! `upgrade-test`: upgrades running clusters of the earlier releases to the binaries built from this tree.

use crate::{debian_root, images, run, setup};
use std::path::PathBuf;
use std::process::Command;

/// An earlier release.
struct Release {
    /// Not unique: two releases call themselves 0.1.2.
    version: &'static str,
    commit: &'static str,
    /// The environment variable that points to a directory with its binaries. If it is unset, xtask builds them.
    variable: &'static str,
    /// The modules of `tests/tests/upgrade` that start from it.
    tests: &'static [&'static str],
}

const RELEASES: [Release; 4] = [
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
    Release {
        version: "0.1.2",
        commit: "05f262cb",
        variable: "MINIPOD_FOURTH_RELEASE_BIN",
        tests: &["fourth_release::"],
    },
];

/// The earliest release that `install.sh --downgrade` can return to.
const DOWNGRADE_COMMIT: &str = "05f262cb";

/// Builds the earlier releases, and runs `tests/tests/upgrade`. `only` selects releases by version or commit.
///
/// # Errors
/// When `only` matches no release, or a build or a test fails.
pub fn test(only: Option<&str>) -> Result<(), String> {
    let releases = only.map_or_else(|| Ok(RELEASES.iter().collect()), find)?;
    setup::install(setup::BASE)?;
    setup::install(setup::CHAOS)?;
    run::step("build the binaries");
    let mut test = crate::programs::build_one("upgrade")?.command();

    for release in &releases {
        test.env(release.variable, programs(release)?);
        if only.is_some() {
            test.args(release.tests);
        }
    }

    images::build_base()?;
    run::step("upgrade");
    run::command(test.arg("--include-ignored"))?;

    match releases.iter().find(|release| release.commit == DOWNGRADE_COMMIT) {
        Some(release) => test_install_script(release),
        None => Ok(()),
    }
}

/// Upgrades machines with systemd from the release, and returns them to it.
fn test_install_script(release: &Release) -> Result<(), String> {
    debian_root::build()?;
    run::step("upgrade and downgrade with install.sh");

    let mut test = crate::programs::build_one("install")?.command();
    run::command(test.env(release.variable, programs(release)?).args(["--ignored", "earlier_release::"]))
}

/// The directory with the binaries of each earlier release, and the environment variable for it. Builds what is
/// missing.
///
/// # Errors
/// When a variable does not point to a directory, or a build fails.
pub fn earlier_release_binaries() -> Result<Vec<(&'static str, PathBuf)>, String> {
    RELEASES.iter().map(|release| Ok((release.variable, programs(release)?))).collect()
}

/// Checks that git has the commit of each earlier release whose binaries are not supplied.
///
/// # Errors
/// With the first commit that is missing.
pub fn check_history() -> Result<(), String> {
    for Release { commit, variable, .. } in
        RELEASES.iter().filter(|release| std::env::var_os(release.variable).is_none())
    {
        run::git(&["cat-file", "-e", commit])
            .map_err(|_| format!("git lacks commit {commit}: run `git fetch --unshallow`, or set {variable}"))?;
    }
    Ok(())
}

/// All releases with this version or commit.
fn find(name: &str) -> Result<Vec<&'static Release>, String> {
    let found: Vec<_> = RELEASES.iter().filter(|release| name == release.version || name == release.commit).collect();
    if found.is_empty() {
        let known = RELEASES.map(|release| format!("{} ({})", release.version, release.commit)).join(", ");
        return Err(format!("there is no earlier release {name:?}: want the version or the commit of one of {known}"));
    }

    Ok(found)
}

fn programs(release @ Release { variable, .. }: &Release) -> Result<PathBuf, String> {
    match std::env::var_os(variable).map(PathBuf::from) {
        Some(dir) => dir.canonicalize().map_err(|e| format!("{variable}={}: {e}", dir.display())),
        None => build(release),
    }
}

/// Builds a release in `target/releases/COMMIT`. Returns the directory of its binaries.
fn build(Release { version, commit, variable, .. }: &Release) -> Result<PathBuf, String> {
    run::step(&format!("build version {version} ({commit})"));
    let dir = run::target().join("releases").join(commit);
    std::fs::create_dir_all(&dir).map_err(|e| format!("create {}: {e}", dir.display()))?;

    // `git archive` gives each file the commit's time, so in a second run cargo sees no change and compiles nothing.
    let archive = dir.join("source.tar");
    run::command(Command::new("git").args(["archive", commit, "-o"]).arg(&archive).current_dir(run::root()))
        .map_err(|e| format!("{e}: fetch the whole history, or name the programs in {variable}"))?;
    run::command(Command::new("tar").arg("xf").arg(&archive).current_dir(&dir))?;

    let build = ["build", "--locked", "--workspace", "--bins", "--target-dir", "target"];
    // The old source is inside the current tree, so cargo also reads the current `.cargo/config.toml`. Turn off the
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

#[cfg(test)]
mod tests {
    use super::*;

    fn commits(name: &str) -> Result<Vec<&'static str>, String> {
        Ok(find(name)?.iter().map(|release| release.commit).collect())
    }

    #[test]
    fn a_version_selects_all_its_releases_and_a_commit_selects_one() {
        assert_eq!(commits("0.1.1"), Ok(vec!["43d67794"]));
        assert_eq!(commits("0.1.2"), Ok(vec!["bd4dcf0b", "05f262cb"]));
        assert_eq!(commits("05f262cb"), Ok(vec!["05f262cb"]));

        let error = commits("0.1").expect_err("no such release");
        assert!(error.contains("0.1.2 (bd4dcf0b), 0.1.2 (05f262cb)"), "{error}");
    }

    #[test]
    fn this_release_has_a_version_of_its_own() {
        commits(env!("CARGO_PKG_VERSION")).expect_err("raise the version in Cargo.toml");
    }
}
