//! Finds the processes of a pod's containers in /proc.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use crate::local::start_ticks;

/// Identifies a process: its PID on this machine, and its start time in clock ticks since boot. Two processes may get
/// the same PID, but not with the same start time.
pub type Process = (u32, u64);

/// Finds the main process of each container of the pod with this `uid`, by container name. The cgroup of a container is
/// `…<uid>…/<container>.<attempt>`, and its main process has PID 1 in the container's PID namespace.
pub fn of_pod(uid: &str) -> BTreeMap<String, Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let container = |entry: fs::DirEntry| {
        let pid: u32 = entry.file_name().to_str()?.parse().ok()?;
        let dir = entry.path();
        let groups = fs::read_to_string(dir.join("cgroup")).ok()?;
        let group = groups.lines().filter_map(|line| line.splitn(3, ':').nth(2)).max_by_key(|path| path.len())?;
        let first = |line: &str| line.strip_prefix("NSpid:")?.split_whitespace().last().map(|inner| inner == "1");
        let status = fs::read_to_string(dir.join("status")).ok()?;
        let own = status.lines().find_map(first).unwrap_or(false);
        let (name, _attempt) = Path::new(group).file_name()?.to_str()?.rsplit_once('.')?;
        if group.contains(uid) && own { Some((name.to_owned(), (pid, start_ticks(pid)?))) } else { None }
    };

    // A process that exits while being read is skipped.
    entries.filter_map(container).collect()
}
