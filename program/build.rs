//! Finds the commit for `minictl version`, and chooses the options of the linker.

use std::path::Path;
use std::process::Command;

/// A build without git's files, as from a source archive, can name its commit in this variable.
const COMMIT: &str = "MINIPOD_COMMIT";

/// Gives the commit to the program, in the variable `BUILT_FROM`.
pub fn main() {
    println!("cargo:rerun-if-env-changed={COMMIT}");
    println!("cargo:rustc-env=BUILT_FROM={}", std::env::var(COMMIT).ok().or_else(commit).unwrap_or_default());
    // A fifth of the functions are copies of others. Their pages would count as memory of every daemon.
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "release") && links_with_lld() {
        println!("cargo:rustc-link-arg-bins=-Wl,--icf=all");
    }
}

/// Whether rustc takes its own lld for this target. GNU's linker cannot merge equal functions.
fn links_with_lld() -> bool {
    let variable = |name| std::env::var(name).unwrap_or_default();
    let target = variable("TARGET");
    let chosen_by_user = !variable("RUSTC_LINKER").is_empty() || variable("CARGO_ENCODED_RUSTFLAGS").contains("link");
    if target != "x86_64-unknown-linux-gnu" || chosen_by_user {
        return false;
    }
    Command::new(variable("RUSTC")).args(["--print", "sysroot"]).output().is_ok_and(|output| {
        let sysroot = String::from_utf8_lossy(&output.stdout);
        Path::new(sysroot.trim()).join("lib/rustlib").join(target).join("bin/gcc-ld/ld.lld").exists()
    })
}

fn commit() -> Option<String> {
    // A source archive may lie within the repository of another project.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    // The second file gets a line for each commit and checkout. cargo would take a missing file for a changed one.
    for file in ["HEAD", "logs/HEAD"] {
        if let Some(path) = git(&["rev-parse", "--git-path", file]).filter(|path| Path::new(path).exists()) {
            println!("cargo:rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=7", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
