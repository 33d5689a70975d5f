//! Makes the disk of a running daemon slow or broken. strace intercepts the daemon's fsync and fdatasync calls, so no
//! special build is needed.

use std::path::Path;
use std::process::Command;

use crate::network::{ChildGuard, until};

/// Each sync takes two seconds more.
pub const SLOW: &str = "delay_enter=2s";
/// Each sync fails as on a broken disk.
pub const FAILING: &str = "error=EIO";

/// Applies [`SLOW`] or [`FAILING`] to a process until the returned value is dropped. `log` gets a line for each sync.
pub fn inject_sync_fault(pid: u32, how: &str, log: &Path) -> ChildGuard {
    let mut strace = Command::new("strace");
    strace.args(["-f", "-e", "trace=fsync,fdatasync", "-e", &format!("inject=fsync,fdatasync:{how}")]);
    let strace = ChildGuard::start(strace.arg("-o").arg(log).args(["-p", &pid.to_string()]), "strace");
    let status = || std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    // A process whose syncs fail may have already exited.
    until("strace to attach", || !status().contains("TracerPid:\t0\n") || status().contains("(zombie)"));
    strace
}
