//! Installs the tools of the workflows that Debian does not have.

use crate::{images, run};
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

/// Runs zig as a C compiler for macOS. The `cc` crate names the target in clang's spelling, which zig rejects.
const MACOS_CC: &str = r#"#!/bin/sh
for argument; do
    shift
    case $argument in
    --target=*) ;;
    *) set -- "$@" "$argument" ;;
    esac
done
exec "$(dirname "$0")/zig" cc -target aarch64-macos "$@"
"#;

/// Adds the lints and the cross-compilation targets to a minimal rustup toolchain.
///
/// # Errors
/// When rustup is missing, or cannot download them.
pub fn install_rust_components() -> Result<(), String> {
    run::command(Command::new("rustup").args(["component", "add", "clippy", "rustfmt"]))?;
    run::command(Command::new("rustup").args(["target", "add", "aarch64-unknown-linux-gnu", "aarch64-apple-darwin"]))
}

/// The path of cargo-deny, which is fetched if it is not installed.
///
/// # Errors
/// When it cannot be fetched.
pub fn cargo_deny() -> Result<PathBuf, String> {
    match run::find("cargo-deny") {
        Some(program) => Ok(program),
        None => Ok(fetch("cargo-deny", &["cargo-deny=0.19"])?.join("bin/cargo-deny")),
    }
}

/// Fetches what the build scripts need to compile for macOS on Linux. Returns the environment variables that select it.
///
/// # Errors
/// When it cannot be fetched.
pub fn macos_environment() -> Result<[(&'static str, OsString); 3], String> {
    let prefix = fetch("zig", &["zig=0.15", "libprotobuf"])?;

    let compiler = prefix.join("bin/macos-cc");
    images::write(&compiler, MACOS_CC)?;
    fs::set_permissions(&compiler, Permissions::from_mode(0o755))
        .map_err(|e| format!("set the mode of {}: {e}", compiler.display()))?;

    Ok([
        ("CC_aarch64_apple_darwin", compiler.into()),
        ("PROTOC", prefix.join("bin/protoc").into()),
        ("PROTOC_INCLUDE", prefix.join("include").into()),
    ])
}

/// Installs packages from conda-forge below the target directory, unless `program` is there already. Returns their
/// prefix.
fn fetch(program: &str, packages: &[&str]) -> Result<PathBuf, String> {
    let prefix = run::target().join("tools").join(program);
    if prefix.join("bin").join(program).is_file() {
        return Ok(prefix);
    }

    let installer = run::find("micromamba").or_else(|| run::find("conda"));
    let mut create = Command::new(installer.ok_or(format!("fetching {program} needs micromamba or conda"))?);
    create.args(["create", "--yes", "--quiet", "--override-channels", "--channel=conda-forge", "--prefix"]);
    run::command(create.arg(&prefix).args(packages))?;
    Ok(prefix)
}
