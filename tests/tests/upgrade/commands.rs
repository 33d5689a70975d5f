//! Runs programs for the upgrade tests.

use std::path::Path;
use std::process::{Command, Stdio};

use minipod_tests::cluster::text;
use minipod_tests::wait::WAIT_TIMEOUT;
use tempfile::TempDir;

/// The standard output of a command that succeeds, or else its standard error.
pub fn run(command: &mut Command) -> Result<String, String> {
    let output = command.stdin(Stdio::null()).output().map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Runs the minictl in the directory `bin`, with the configuration `config.yaml` in `home`.
pub fn minictl(bin: &Path, home: &TempDir, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new("timeout");
    command.args(["--foreground", "--verbose", &WAIT_TIMEOUT.as_secs().to_string()]).arg(bin.join("minictl"));
    // `compose up` must not ask this machine's Docker for images.
    command.env("MINIPOD_ENGINE", "none");
    run(command.env_remove("MINIPOD_SERVER").env("MINIPOD_CONFIG", home.path().join("config.yaml")).args(arguments))
}
