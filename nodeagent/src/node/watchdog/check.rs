//! Checks once whether a node daemon responds.

use std::io;
use std::time::Duration;

use minipod_component_base::process_activity::{ProcessActivity, RunState};

use super::liveness::Check;
use crate::clock::boot_ms;

/// How long a daemon may take to respond.
const TIMEOUT_MS: u64 = 2_000;
/// If a check takes this much longer than its timeout, the agent itself did not run.
const STALL_MS: u64 = 1_000;

/// `ping` gets the timeout, after which it fails with [`io::ErrorKind::WouldBlock`]. This call blocks.
pub(super) fn run(pid: u32, ping: impl FnOnce(Duration) -> io::Result<()>) -> Check {
    let start_ms = boot_ms();
    let Err(error) = ping(Duration::from_millis(TIMEOUT_MS)) else { return Check::Responded };
    let Some(activity) = ProcessActivity::of(pid) else { return Check::Inconclusive };
    classify(pid, activity, error.kind(), boot_ms().saturating_sub(start_ms))
}

fn classify(pid: u32, activity: ProcessActivity, error: io::ErrorKind, elapsed_ms: u64) -> Check {
    // Other errors prove nothing: a successor that fails to start takes the socket away.
    let has_timed_out = error == io::ErrorKind::WouldBlock && elapsed_ms < TIMEOUT_MS + STALL_MS;
    if has_timed_out || activity.state == RunState::Stopped {
        Check::Missed { pid, activity }
    } else {
        Check::Inconclusive
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::ErrorKind::{ConnectionRefused, Interrupted, NotFound, WouldBlock};
    use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
    use std::process::Command;

    use nix::sys::signal::{Signal, kill};
    use nix::sys::wait::{WaitPidFlag, waitpid};
    use nix::unistd::Pid;

    use super::*;
    use crate::node::control_socket;
    use crate::node::daemon::DaemonProcess;

    #[test]
    fn only_a_punctual_timeout_or_a_stopped_process_is_a_miss() {
        for (state, error, elapsed_ms, is_miss) in [
            (RunState::Sleeping, WouldBlock, 2_010, true),
            (RunState::Sleeping, WouldBlock, 3_600_000, false),
            (RunState::Sleeping, Interrupted, 500, false),
            (RunState::Sleeping, ConnectionRefused, 0, false),
            (RunState::Stopped, NotFound, 0, true),
        ] {
            let check = classify(1, ProcessActivity { state, cpu_ms: 0 }, error, elapsed_ms);
            assert_eq!(matches!(check, Check::Missed { .. }), is_miss, "{state:?}, {error:?}, {elapsed_ms} ms");
        }
    }

    #[test]
    fn a_stopped_daemon_is_found_only_by_its_own_lock_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let [lock, stale_lock, socket] = ["lock", "stale", "control"].map(|name| dir.path().join(name));
        let input = File::create(&lock).expect("a file");
        let mut child = Command::new("sleep").arg("60").stdin(input).process_group(0).spawn().expect("sleep starts");
        for file in [&lock, &stale_lock] {
            fs::write(file, format!("{} 1 1 settings", child.id())).expect("written");
        }
        assert!(DaemonProcess::find(&stale_lock).is_none());
        let process = DaemonProcess::find(&lock).expect("the daemon");

        let _listener = control_socket::listen(&socket).expect("a socket");
        let ping = || control_socket::query(&socket, &[], Duration::from_millis(10)).map(drop);
        assert_eq!(ping().expect_err("nothing accepts").kind(), WouldBlock);

        let pid = Pid::from_raw(child.id().cast_signed());
        kill(pid, Signal::SIGSTOP).expect("the signal is sent");
        waitpid(pid, Some(WaitPidFlag::WUNTRACED)).expect("it stops");
        let check = run(process.pid, |_| ping());
        process.kill();

        assert_eq!(child.wait().expect("it exits").signal(), Some(libc::SIGKILL));
        assert!(matches!(check, Check::Missed { activity, .. } if activity.state == RunState::Stopped), "{check:?}");
    }
}
