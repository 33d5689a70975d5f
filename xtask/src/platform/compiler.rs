//! Chooses the Rust compiler for arm64. It is the usual one after `rustup target add aarch64-unknown-linux-gnu`.
//! Otherwise it is Debian's rustc-web, because Debian has that compiler's standard library for arm64.

use super::ARM64_TARGET;
use crate::{run, setup};
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

const DEBIAN_RUSTC: &str = "/usr/bin/rustc";
const DEBIAN_LIBRARY: &str = "libstd-rust-web-dev";

/// The compiler executable.
pub fn rustc() -> &'static str {
    static CHOSEN: LazyLock<&str> = LazyLock::new(|| {
        let library = run::output(Command::new("rustc").args(["--print=target-libdir", "--target", ARM64_TARGET]));
        if library.is_ok_and(|dir| Path::new(dir.trim()).is_dir()) { "rustc" } else { DEBIAN_RUSTC }
    });
    *CHOSEN
}

/// Installs Debian's compiler if it is needed. Returns the package for arm64 that it needs, as `NAME=VERSION`.
///
/// # Errors
/// When no package archive can be reached.
pub fn install() -> Result<Option<String>, String> {
    if rustc() != DEBIAN_RUSTC {
        return Ok(None);
    }
    setup::install(setup::DEBIAN_RUST)?;
    let mut query = Command::new("dpkg-query");
    let version = run::output(query.args(["--show", "--showformat=${Version}", "rustc-web"]))?;
    Ok(Some(format!("{DEBIAN_LIBRARY}={version}")))
}

/// Gives cargo the compiler, the linker and the libraries. `usr` is the directory `/usr` of the packages for arm64.
pub fn configure(cargo: &mut Command, usr: &Path) {
    // The linker searches the directories of `-L` before its own.
    let mut flags = vec![format!("-Lnative={}", usr.join("lib/aarch64-linux-gnu").display())];
    if rustc() == DEBIAN_RUSTC {
        cargo.env("RUSTC", DEBIAN_RUSTC);
        flags.push(format!("--sysroot={}", usr.display()));
    }
    // Cargo adds these flags to those of .cargo/config.toml.
    cargo.arg(format!("--config=target.{ARM64_TARGET}.rustflags={flags:?}"));
    cargo.arg(format!("--config=target.{ARM64_TARGET}.linker=\"aarch64-linux-gnu-gcc\""));
}
