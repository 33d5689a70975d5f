//! Kills an exec command together with all its descendants. For example, a probe's shell may have started several
//! processes of a pipeline.

use std::collections::BTreeSet;

use minipod_podshim::cgroup::CgroupHandle;
use minipod_podshim::process::{Pidfd, ProcessInfo, same_process};

/// The maximum number of scans for new processes. Normally the second scan finds none, unless a process was just being
/// created.
const MAX_SEARCHES: usize = 16;

/// Kills a command and everything that it has started, within `cgroup`. `leader` is the PID of the command's session
/// leader (setsid(2)), or of the process that adopts the command's orphans.
///
/// All processes get SIGSTOP before any gets SIGKILL. Otherwise a shell could see one of its children exit and run the
/// command after `||`.
pub fn kill(leader: u32, cgroup: &CgroupHandle) {
    let mut known = BTreeSet::new();
    let mut stopped: Vec<Pidfd> = Vec::new();
    for _ in 0..MAX_SEARCHES {
        let all: Vec<ProcessInfo> = cgroup.processes().into_iter().filter_map(ProcessInfo::of).collect();
        let new: Vec<ProcessInfo> =
            processes_of(leader, &all).into_iter().filter(|process| known.insert(process.pid)).collect();
        if new.is_empty() {
            break;
        }

        for process in new.iter().filter_map(|process| same_process(process.pid, process.start_ticks)) {
            // An error means that the process has exited.
            let _ = process.signal(libc::SIGSTOP);
            stopped.push(process);
        }
    }

    for process in &stopped {
        let _ = process.signal(libc::SIGKILL);
    }
}

/// Finds the processes of the session that `leader` leads, the children of `leader`, and all their descendants, even in
/// other sessions.
fn processes_of(leader: u32, all: &[ProcessInfo]) -> Vec<ProcessInfo> {
    let mut found: Vec<ProcessInfo> =
        all.iter().filter(|process| process.session == leader || process.parent == leader).copied().collect();
    let mut pids: BTreeSet<u32> = found.iter().map(|process| process.pid).collect();
    let mut next = 0;
    while let Some(parent) = found.get(next).map(|process| process.pid) {
        found.extend(all.iter().filter(|process| process.parent == parent && pids.insert(process.pid)));
        next += 1;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each process is given as `PID PARENT SESSION`. The last column lists the processes that must be found for the
    /// leader 10.
    #[test]
    fn a_process_tree_includes_its_session_and_all_descendants() {
        for (what, all, wanted) in [
            ("nothing", "1 0 1, 2 1 1", ""),
            ("itself and a pipeline", "1 0 1, 10 0 10, 11 10 10, 12 10 10", "10 11 12"),
            ("an orphan of the session", "1 0 1, 10 0 10, 11 1 10", "10 11"),
            ("a session of a child's own, and what is below it", "1 0 1, 10 0 10, 11 10 11, 12 11 12", "10 11 12"),
            ("a daemon has left", "1 0 1, 10 0 10, 12 1 11", "10"),
            ("orphans that came to a parent in another session", "1 0 1, 10 0 5, 11 10 11, 12 10 12", "11 12"),
            ("its session has outlived it", "1 0 1, 11 1 10", "11"),
        ] {
            let process = |text: &str| {
                let mut numbers = text.split(' ').map(|number| number.parse().expect("a number"));
                let mut next = || numbers.next().expect("three numbers");
                ProcessInfo { pid: next(), parent: next(), session: next(), start_ticks: 1 }
            };
            let all: Vec<ProcessInfo> = all.split(", ").map(process).collect();
            let mut found: Vec<u32> = processes_of(10, &all).iter().map(|process| process.pid).collect();
            found.sort_unstable();
            let found: Vec<String> = found.iter().map(u32::to_string).collect();
            assert_eq!(found.join(" "), wanted, "{what}");
        }
    }
}
