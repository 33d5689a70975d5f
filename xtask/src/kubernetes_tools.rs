//! Fetches the Kubernetes tools that the tests in `tests/tests/kubectl` run. Normally these tests use Debian's kubectl.
//! `cargo xtask judge` runs them with newer clients and a real control plane from conda-forge.

use crate::{images, run, setup};
use std::path::PathBuf;
use std::process::Command;

/// The conda-forge packages for the newer clients and the Kubernetes control plane.
const PACKAGES: [&str; 8] = [
    "kubernetes-client=1.33.4",
    "kubernetes-server=1.33.4",
    "kubernetes-helm",
    "k9s",
    "kustomize",
    "stern",
    "traefik",
    "prometheus",
];

/// Unpacks Debian's kubectl into `target/kubectl`. It is not installed, because it could conflict with the machine's
/// own kubectl.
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

/// Installs the tools in [`PACKAGES`] into `target/judges`, and returns their directory.
///
/// # Errors
/// When micromamba is missing or fails.
pub fn install() -> Result<PathBuf, String> {
    let root = run::target().join("judges");
    if !root.join("bin/prometheus").exists() {
        run::find("micromamba").ok_or_else(|| format!("install micromamba, which gets {}", PACKAGES.join(", ")))?;
        run::command(
            Command::new("micromamba").args(["create", "-y", "-c", "conda-forge", "-p"]).arg(&root).args(PACKAGES),
        )?;
    }

    if !root.join("bin/promtool").exists() {
        // conda-forge's Prometheus lacks promtool. Debian 12 has it in `prometheus`, and not in a package of its own.
        let debian = root.join("debian");
        let unpack = |package| setup::unpack(&[package], &debian.join("package"), &debian);
        unpack("promtool").or_else(|_| unpack("prometheus"))?;
        let moved = std::fs::rename(debian.join("usr/bin/promtool"), root.join("bin/promtool"));
        moved.map_err(|e| format!("take promtool from {}: {e}", debian.display()))?;
    }

    Ok(root.join("bin"))
}

/// Runs the kubectl tests with the tools in `PACKAGES`. Then prints the table "What is tested" of
/// `docs/guides/kubectl.md`.
///
/// # Errors
/// As [`install`], and when a test fails.
pub fn run() -> Result<(), String> {
    let programs = install()?;
    setup::install(setup::BASE)?;
    let program = crate::programs::build_one("kubectl")?;
    images::build_base()?;
    unpack_kubectl()?;
    run::command(program.command().arg("--include-ignored").env("MINIPOD_JUDGES", programs))?;

    let page = std::fs::read_to_string(run::root().join("docs/guides/kubectl.md"))
        .map_err(|e| format!("read docs/guides/kubectl.md: {e}"))?;
    page.lines()
        .take_while(|line| *line != "## Kinds")
        .filter(|line| line.starts_with('|'))
        .for_each(|row| println!("{row}"));
    Ok(())
}
