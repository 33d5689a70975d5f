//! Finds and runs the `nft` and `iptables` binaries.

use std::fs;
use std::io::{self, Write as _};
use std::process::{Command, Stdio};

/// The directories of `nft` and `iptables`. The `PATH` that a minimal init process sets may lack them.
const PROGRAM_DIRS: [&str; 4] = ["/usr/sbin", "/sbin", "/usr/bin", "/bin"];

pub(super) fn find_program(name: &str) -> Option<String> {
    PROGRAM_DIRS.into_iter().map(|dir| format!("{dir}/{name}")).find(|path| fs::metadata(path).is_ok())
}

/// Runs a command and returns its output. An error contains the first line of its stderr.
pub(super) fn run(program: &str, arguments: &[&str], input: &str) -> io::Result<String> {
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|e| io::Error::new(e.kind(), format!("run {program}: {e}")))?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the command exits early, its own error message says more than the broken pipe here.
        let _ = stdin.write_all(input.as_bytes());
    }

    let output = child.wait_with_output()?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }

    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("{program}: {}", stderr.lines().next().unwrap_or("failed without a word"))))
}
