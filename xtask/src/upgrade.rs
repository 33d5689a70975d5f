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
    /// The module of `tests/tests/install` that installs it on machines with systemd.
    install_test: Option<&'static str>,
}

/// The release from which `minictl upgrade` must work.
const PREVIOUS: Release = Release {
    version: "0.1.3",
    commit: "2791dbaf3",
    variable: "MINIPOD_PREVIOUS_RELEASE_BIN",
    tests: &[],
    install_test: Some("previous_release::"),
};
/// The environment variable that gives the test the xtask of [`PREVIOUS`], which packs that release.
const PREVIOUS_XTASK_VARIABLE: &str = "MINIPOD_PREVIOUS_RELEASE_XTASK";

const RELEASES: [Release; 4] = [
    Release {
        version: "0.1.1",
        commit: "43d67794",
        variable: "MINIPOD_SECOND_RELEASE_BIN",
        tests: &["second_release::", "disagreeing::"],
        install_test: None,
    },
    Release {
        version: "0.1.2",
        commit: "bd4dcf0b",
        variable: "MINIPOD_THIRD_RELEASE_BIN",
        tests: &["third_release::"],
        install_test: None,
    },
    Release {
        version: "0.1.2",
        commit: "05f262cb",
        variable: "MINIPOD_FOURTH_RELEASE_BIN",
        tests: &["fourth_release::"],
        install_test: Some("earlier_release::"),
    },
    PREVIOUS,
];

/// Builds the earlier releases, and runs the tests that start from them. `only` selects releases by version or commit.
///
/// # Errors
/// When `only` matches no release, or a build or a test fails.
pub fn test(only: Option<&str>) -> Result<(), String> {
    let releases = only.map_or_else(|| Ok(RELEASES.iter().collect()), find)?;
    setup::install(setup::BASE)?;
    setup::install(setup::CHAOS)?;
    let variables = binaries(&releases)?;

    let modules: Vec<&str> = releases.iter().flat_map(|release| release.tests).copied().collect();
    if !modules.is_empty() {
        run::step("upgrade one daemon at a time");
        let mut test = crate::programs::build_one("upgrade")?.command();
        if only.is_some() {
            test.args(modules);
        }

        images::build_base()?;
        run::command(test.envs(variables.clone()).arg("--include-ignored"))?;
    }

    for module in releases.iter().filter_map(|release| release.install_test) {
        run::step(&format!("upgrade machines with systemd ({module})"));
        debian_root::build()?;
        let mut test = crate::programs::build_one("install")?.command();
        run::command(test.envs(variables.clone()).args(["--ignored", module]))?;
    }

    Ok(())
}

/// The environment variables that point the tests to the binaries of all earlier releases. Builds what is missing.
///
/// # Errors
/// When a variable does not point to a directory, or a build fails.
pub fn earlier_release_binaries() -> Result<Vec<(&'static str, PathBuf)>, String> {
    binaries(&RELEASES.each_ref())
}

fn binaries(releases: &[&Release]) -> Result<Vec<(&'static str, PathBuf)>, String> {
    let mut variables = Vec::new();
    for release in releases {
        variables.push((release.variable, programs(release)?));
        if release.commit == PREVIOUS.commit {
            variables.push((PREVIOUS_XTASK_VARIABLE, build(release, "xtask", &["--package=xtask"])?.join("xtask")));
        }
    }

    Ok(variables)
}

/// Checks that git has the commit of each earlier release that has to be built. [`PREVIOUS`] always needs its source.
///
/// # Errors
/// With the first commit that is missing.
pub fn check_history() -> Result<(), String> {
    for Release { commit, variable, .. } in RELEASES {
        if commit == PREVIOUS.commit || std::env::var_os(variable).is_none() {
            run::git(&["cat-file", "-e", commit])
                .map_err(|_| format!("git lacks commit {commit}: run `git fetch --unshallow`"))?;
        }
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
        None => build(release, "minictl", &["--workspace", "--bins"]),
    }
}

/// Builds the `targets` of a release in `target/releases/COMMIT`. Returns the directory of its binaries, one of which
/// is `binary`.
fn build(Release { version, commit, .. }: &Release, binary: &str, targets: &[&str]) -> Result<PathBuf, String> {
    run::step(&format!("build version {version} ({commit}): {}", targets.join(" ")));
    let dir = run::target().join("releases").join(commit);
    std::fs::create_dir_all(&dir).map_err(|e| format!("create {}: {e}", dir.display()))?;

    // `git archive` gives each file the commit's time, so in a second run cargo sees no change and compiles nothing.
    let archive = dir.join("source.tar");
    run::command(Command::new("git").args(["archive", commit, "-o"]).arg(&archive).current_dir(run::root()))
        .map_err(|e| format!("{e}: fetch the whole history, with `git fetch --unshallow`"))?;
    run::command(Command::new("tar").arg("xf").arg(&archive).current_dir(&dir))?;

    // The old source is inside the current tree, so cargo also reads the current `.cargo/config.toml`. Turn off the
    // compiler wrapper that this file sets, unless the release has its own.
    let mut cargo = run::cargo_command();
    if !dir.join(".cargo/rustc").exists() {
        cargo.env("RUSTC_WORKSPACE_WRAPPER", "");
    }

    // These sources never change, and no test reads their backtraces.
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

    fn commits(name: &str) -> Result<Vec<&'static str>, String> {
        Ok(find(name)?.iter().map(|release| release.commit).collect())
    }

    #[test]
    fn a_version_selects_all_its_releases_and_a_commit_selects_one() {
        assert_eq!(commits("0.1.1"), Ok(vec!["43d67794"]));
        assert_eq!(commits("0.1.2"), Ok(vec!["bd4dcf0b", "05f262cb"]));
        assert_eq!(commits("0.1.3"), Ok(vec!["2791dbaf3"]));
        assert_eq!(commits("05f262cb"), Ok(vec!["05f262cb"]));

        let error = commits("0.1").expect_err("no such release");
        assert!(error.contains("0.1.2 (bd4dcf0b), 0.1.2 (05f262cb)"), "{error}");
    }

    #[test]
    fn this_release_has_a_version_of_its_own() {
        commits(env!("CARGO_PKG_VERSION")).expect_err("raise the version in Cargo.toml");
    }
}
