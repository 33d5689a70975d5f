//! `cargo xtask check-macos`: checks that minictl's portable client compiles for macOS on arm64. It links and runs
//! nothing, and installs nothing.

use std::path::Path;
use std::process::Command;

use crate::run;

const TARGET: &str = "aarch64-apple-darwin";

/// Runs `cargo check` for the library and the binary of the client.
///
/// # Errors
/// When the target is not installed, or the client does not compile.
pub fn check() -> Result<(), String> {
    let mut rustc = Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    let libraries = run::output(rustc.args(["--print=target-libdir", "--target", TARGET]).current_dir(run::root()))?;
    if !Path::new(libraries.trim()).is_dir() {
        return Err(format!("Rust's standard library for {TARGET} is missing: rustup target add {TARGET}"));
    }

    run::cargo(&["check", "--locked", "--package=minictl", "--target", TARGET]).map_err(|problem| {
        let variable = format!("CC_{}", TARGET.replace('-', "_"));
        format!("{problem}\nif a build script failed: except on a Mac, {variable} must name a C compiler for macOS")
    })
}
