//! A subreaper that runs as the parent of an exec probe.
//!
//! Normally the container's main process adopts orphans, but most applications never reap them. Each process that a
//! probe leaves behind would stay a zombie forever and count against the pod's PID limit. The subreaper adopts the
//! probe's orphans instead, and exits together with the probe.
//!
//! `or_node_error` blames a failed step on the node rather than the container.

use std::thread::sleep;
use std::time::Duration;

use minipod_podshim::protocol::ContainerSpec;
use nix::errno::Errno;

use super::report::{Context as _, SetupResult};
use super::{ChildContext, identity};
use crate::sys::{self, CloneSide};

/// The name of this process in the container's process list.
const NAME: &str = "probe";
/// How many times to check whether the probe's killed processes have exited, with [`CHECK_INTERVAL`] between the
/// checks. The limit is for daemons: they leave the process group and survive the kill. The container's main process
/// then adopts them.
const MAX_CHECKS: u32 = 20;
const CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// The exit code to use if the probe's own cannot be determined.
const UNKNOWN_EXIT_CODE: i32 = 125;

/// Replaces the inherited command line in the process list with [`NAME`]. This needs the node's procfs, so it must
/// happen before the process enters the container's mount namespace.
pub fn set_process_name() {
    // The `spare` module (pre-started shims) rewrites its command line in the same way. A failure only leaves the wrong
    // name in `ps`.
    let _ = crate::spare::set_command_line(&[NAME.to_owned()]);
}

/// Forks, and returns only in the child, which then executes the probe. The calling process stays as the parent, reaps
/// orphans and exits with the probe's exit code. If the fork fails, the function returns in the calling process.
pub fn fork_with_reaper(spec: &ContainerSpec, common: &mut ChildContext) -> SetupResult<()> {
    // SAFETY: this process has one thread, and the parent's side ends with `_exit`.
    match unsafe { sys::clone3(0, None) } {
        Ok(CloneSide::Child) => sys::die_with_parent().or_node_error("bind the program's life to its parent", ""),
        Ok(CloneSide::Parent(program, _)) => {
            // Close all descriptors: the probe's streams, and the pipe that must close at the probe's exec. Drop to the
            // container's privileges, but do not load its seccomp filter, which could forbid waiting. No process may
            // trace this one, so the filter is not needed for safety.
            let spec = ContainerSpec { seccomp_filter: Vec::new(), ..spec.clone() };
            let is_ready = sys::become_subreaper().is_ok()
                && sys::close_all().is_ok()
                && identity::drop_privileges(&spec, &mut common.reporter).is_ok()
                && sys::forbid_tracing().is_ok();
            sys::exit_now(if is_ready { wait_for_exit(program) } else { UNKNOWN_EXIT_CODE })
        }
        // The container has reached its process limit, so the probe runs without this parent.
        Err(_) => Ok(()),
    }
}

/// Waits for the probe to exit, then kills and reaps the rest of its process group. Returns the probe's exit code.
fn wait_for_exit(program: u32) -> i32 {
    let code = loop {
        match sys::reap(true) {
            Ok(Some(ended)) if ended.pid == program => break ended.code,
            Ok(_) | Err(Errno::EINTR) => {}
            Err(_) => return UNKNOWN_EXIT_CODE,
        }
    };

    sys::kill_group_of(program);
    for _ in 0..MAX_CHECKS {
        loop {
            match sys::reap(false) {
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(_) => return code,
            }
        }
        sleep(CHECK_INTERVAL);
    }

    code
}
