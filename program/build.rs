//! Finds the commit for `minictl version`.

use std::path::Path;
use std::process::Command;

/// A build without git's files, as from a source archive, can name its commit in this variable.
const COMMIT: &str = "MINIPOD_COMMIT";

/// Gives the commit to the program, in the variable `BUILT_FROM`.
pub fn main() {
    println!("cargo:rerun-if-env-changed={COMMIT}");
    println!("cargo:rustc-env=BUILT_FROM={}", std::env::var(COMMIT).ok().or_else(commit).unwrap_or_default());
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
