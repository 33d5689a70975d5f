//! `install-test`: builds minipod with `cargo install` from the last commit, and runs pods with it on a clean Debian.

use crate::{debian_root, images, run, setup};

/// Builds outside of the checkout, so that cargo reads nothing of `.cargo/config.toml`. Then it runs the test.
///
/// # Errors
/// When the build or the test fails.
pub fn run() -> Result<(), String> {
    setup::install(setup::BASE)?;
    images::build_base()?;
    debian_root::build()?;
    let installed = run::target().join("cargo-install");
    run::step("cargo install");

    let mut install = run::cargo_command();
    install.args(["install", "--force", "--locked", "--git", &format!("file://{}", run::root().display())]);
    install.args(["minipod", "--root"]).arg(&installed);
    run::command(install.current_dir(std::env::temp_dir()))?;

    let mut test = crate::programs::build_one("install")?.command();
    run::command(test.args(["--ignored", "binaries_from_cargo_install"]).env("MINIPOD_CARGO_ROOT", installed))
}
