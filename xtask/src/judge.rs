//! Gets the clients of Kubernetes that `tests/tests/kubectl` runs. `cargo xtask judge` runs these tests with new ones.

use crate::{images, run, setup};
use std::process::Command;

/// The packages of conda-forge with the new clients.
const CLIENTS: [&str; 3] = ["kubernetes-client=1.33.4", "k9s", "stern"];

/// Unpacks Debian's kubectl into `target/kubectl`. An installed one could conflict with the machine's own kubectl.
///
/// # Errors
/// When no package archive can be reached.
pub fn unpack_kubectl() -> Result<(), String> {
    let root = run::target().join("kubectl");
    if root.join("usr/bin/kubectl").exists() {
        return Ok(());
    }
    setup::unpack(&["kubernetes-client"], &root.join("package"), &root)
}

/// Installs the new clients into `target/judges`, and runs the tests with them.
///
/// # Errors
/// When micromamba is missing, or a test fails.
pub fn run() -> Result<(), String> {
    let root = run::target().join("judges");
    if !root.join("bin/kubectl").exists() {
        run::find("micromamba").ok_or_else(|| format!("install micromamba, which gets {}", CLIENTS.join(", ")))?;
        run::command(
            Command::new("micromamba").args(["create", "-y", "-c", "conda-forge", "-p"]).arg(&root).args(CLIENTS),
        )?;
    }
    setup::install(setup::BASE)?;
    run::cargo(&["build", "--workspace", "--bins"])?;
    images::build_base()?;
    let test = ["test", "--workspace", "--test", "kubectl", "--", "--include-ignored"];
    run::command(run::cargo_command().args(test).env("MINIPOD_JUDGES", root.join("bin")))
}
