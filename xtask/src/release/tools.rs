//! Installs the tools of the workflows that Debian does not have.

use crate::run;
use std::path::PathBuf;
use std::process::Command;

const CARGO_DENY: &str = "cargo-deny=0.19";

/// Adds the lints and the cross-compilation targets to a minimal rustup toolchain.
///
/// # Errors
/// When rustup is missing, or cannot download them.
pub fn install_rust_components() -> Result<(), String> {
    run::command(Command::new("rustup").args(["component", "add", "clippy", "rustfmt"]))?;
    run::command(Command::new("rustup").args(["target", "add", "aarch64-unknown-linux-gnu", "aarch64-apple-darwin"]))
}

/// The path of cargo-deny. If it is not installed, it is fetched from conda-forge into the target directory.
///
/// # Errors
/// When it is missing, and the machine has neither micromamba nor conda.
pub fn cargo_deny() -> Result<PathBuf, String> {
    let prefix = run::target().join("cargo-deny");
    let fetched = prefix.join("bin/cargo-deny");
    if let Some(program) = run::find("cargo-deny").or_else(|| fetched.is_file().then(|| fetched.clone())) {
        return Ok(program);
    }

    let installer = run::find("micromamba").or_else(|| run::find("conda"));
    let installer = installer.ok_or("cargo-deny is missing: install it, or micromamba or conda to fetch it")?;
    let mut create = Command::new(installer);
    create.args(["create", "--yes", "--quiet", "--override-channels", "--channel=conda-forge", "--prefix"]);
    run::command(create.arg(&prefix).arg(CARGO_DENY))?;
    Ok(fetched)
}
