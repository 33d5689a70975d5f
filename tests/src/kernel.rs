//! Reads the kernel's own data about pods from /proc and /sys, as seen from the host.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// A running process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Process {
    /// Its process id in the host's PID namespace.
    pub pid: u32,
    /// Its process id in its own PID namespace. A container's main process has 1.
    pub inner_pid: u32,
    /// Its start time in clock ticks since boot (proc(5), field 22 of stat). Together with `pid` it identifies the
    /// process, because the kernel reuses process ids.
    pub start_ticks: u64,
    /// Its arguments, separated by spaces.
    pub command: String,
    /// The inode number of each of its namespaces: net, mnt, pid, ipc and uts.
    pub namespaces: BTreeMap<&'static str, u64>,
    /// Its cgroup, as a path below the root of the hierarchy.
    pub cgroup: String,
}

const NAMESPACES: [&str; 5] = ["net", "mnt", "pid", "ipc", "uts"];

/// All processes whose cgroup path contains `part`, such as a pod's uid. Zombies are left out.
pub fn processes_in_cgroup(part: &str) -> Vec<Process> {
    processes(|process| process.cgroup.contains(part))
}

/// All processes whose arguments contain `part`.
pub fn processes_with_argument(part: &str) -> Vec<Process> {
    processes(|process| process.command.contains(part))
}

/// The main process of each container of a pod, by container name. The name comes from the cgroup's path,
/// `…<uid>/<container>.<attempt>`.
pub fn containers(uid: &str) -> BTreeMap<String, Process> {
    let own = processes_in_cgroup(uid).into_iter().filter(|process| process.inner_pid == 1);
    let name = |process: &Process| {
        let last = process.cgroup.rsplit('/').next().unwrap_or_default();
        last.rsplit_once('.').map_or(last, |(name, _attempt)| name).to_owned()
    };
    own.map(|process| (name(&process), process)).collect()
}

fn processes(keep: impl Fn(&Process) -> bool) -> Vec<Process> {
    let entries = fs::read_dir("/proc").expect("/proc is mounted").flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    // A process that exits while its files are being read is skipped.
    let mut found: Vec<Process> = pids.filter_map(process).filter(keep).collect();
    found.sort_by_key(|process| process.pid);
    found
}

/// Reads the files of a process. Returns `None` if the process has exited, is a zombie, or has a file that cannot be
/// read.
fn process(pid: u32) -> Option<Process> {
    let dir = PathBuf::from(format!("/proc/{pid}"));
    let stat = fs::read_to_string(dir.join("stat")).ok()?;

    // The command name is in parentheses and may itself contain a `)`, so the other fields start after the last `)`.
    let fields: Vec<&str> = stat.get(stat.rfind(')')? + 1..)?.split_whitespace().collect();
    if *fields.first()? == "Z" {
        return None;
    }

    let status = fs::read_to_string(dir.join("status")).ok()?;
    let inner = status.lines().find_map(|line| line.strip_prefix("NSpid:"))?.split_whitespace().last()?;
    let arguments = fs::read(dir.join("cmdline")).ok()?;
    let command = String::from_utf8_lossy(&arguments).replace('\0', " ").trim_end().to_owned();
    let namespaces = NAMESPACES.into_iter().filter_map(|name| Some((name, namespace(&dir, name)?))).collect();
    Some(Process {
        pid,
        inner_pid: inner.parse().ok()?,
        start_ticks: fields.get(19)?.parse().ok()?,
        command,
        namespaces,
        cgroup: cgroup(&dir)?,
    })
}

fn namespace(dir: &Path, name: &str) -> Option<u64> {
    let link = fs::read_link(dir.join("ns").join(name)).ok()?;
    link.to_str()?.split(['[', ']']).nth(1)?.parse().ok()
}

/// The process's longest cgroup path in any hierarchy. In cgroup v1 hierarchies that minipod does not use, the path
/// does not mention the pod and is shorter.
fn cgroup(dir: &Path) -> Option<String> {
    let text = fs::read_to_string(dir.join("cgroup")).ok()?;
    text.lines().filter_map(|line| line.splitn(3, ':').nth(2)).max_by_key(|path| path.len()).map(str::to_owned)
}

/// The proportional set size (PSS) of a process in kB: its memory, with shared pages divided among their users
/// (proc(5), smaps_rollup).
pub fn pss_kb(pid: u32) -> Option<u64> {
    number(&format!("/proc/{pid}/smaps_rollup"), "Pss:")
}

/// The resident anonymous memory of a process in kB: heap and stacks, excluding file-backed pages.
pub fn anonymous_kb(pid: u32) -> Option<u64> {
    number(&format!("/proc/{pid}/smaps_rollup"), "Anonymous:")
}

/// The resident set size (RSS) of a process in kB.
pub fn rss_kb(pid: u32) -> Option<u64> {
    number(&format!("/proc/{pid}/status"), "VmRSS:")
}

/// The bytes that a process has caused to be written to disks, in whole pages (proc(5), io).
pub fn written_bytes(pid: u32) -> Option<u64> {
    number(&format!("/proc/{pid}/io"), "write_bytes:")
}

/// The largest resident set size that a process has had, in kB.
pub fn peak_rss_kb(pid: u32) -> Option<u64> {
    number(&format!("/proc/{pid}/status"), "VmHWM:")
}

/// Sends SIGKILL to a process.
///
/// # Panics
/// When the process does not exist.
pub fn kill(pid: u32) {
    let status = std::process::Command::new("kill").args(["-KILL", &pid.to_string()]).status();
    assert!(status.expect("kill is there").success(), "process {pid} is there");
}

/// The CPU time of a process, user and system, in clock ticks of 1/100 s.
pub fn cpu_ticks(pid: u32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields: Vec<&str> = stat.get(stat.rfind(')')? + 1..)?.split_whitespace().collect();
    Some(fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?)
}

fn number(path: &str, key: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    text.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?.parse().ok()
}

/// Everything that remains of a pod: processes, cgroups, mounts in this mount namespace, and files below `roots`. The
/// logs that a node retains for deleted pods do not count: `minictl check` finds those that outlast their retention
/// period.
pub fn remains(uid: &str, roots: &[&Path]) -> Vec<String> {
    leftovers_of_pods(&|text| text.contains(uid), roots)
}

/// As [`remains`], for many pods at once. `names_pod` says whether a path or a command line contains the uid of one of
/// these pods.
pub fn leftovers_of_pods(names_pod: &dyn Fn(&str) -> bool, roots: &[&Path]) -> Vec<String> {
    let alive = processes(|process| names_pod(&process.cgroup) || names_pod(&process.command));
    let mut left: Vec<String> =
        alive.iter().map(|process| format!("process {} {}", process.pid, process.command)).collect();
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    left.extend(mounts.lines().filter(|line| names_pod(line)).map(|line| format!("mount {line}")));
    for root in roots.iter().copied().chain([Path::new("/sys/fs/cgroup")]) {
        find_named(root, names_pod, 6, &mut left);
    }
    left
}

/// The directories of all cgroups in every hierarchy, each as a line `cgroup PATH`.
pub fn cgroup_directories() -> Vec<String> {
    let mut found = Vec::new();
    let mut dirs = vec![PathBuf::from("/sys/fs/cgroup")];
    while let Some(dir) = dirs.pop() {
        let entries = fs::read_dir(&dir).into_iter().flatten().flatten();
        dirs.extend(
            entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path()),
        );
        found.push(format!("cgroup {}", dir.display()));
    }

    found
}

/// Adds the paths below `dir` for whose file name `is_wanted` returns true. Searches `depth` levels of subdirectories.
fn find_named(dir: &Path, is_wanted: &dyn Fn(&str) -> bool, depth: usize, found: &mut Vec<String>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if is_wanted(&entry.file_name().to_string_lossy()) {
            found.push(format!("file {}", path.display()));
        } else if depth > 0 && !path.ends_with("kept-logs") && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            find_named(&path, is_wanted, depth - 1, found);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_current_process_is_found_with_its_attributes() {
        let me = process(std::process::id()).expect("it lives");
        assert_eq!(me.namespaces.len(), NAMESPACES.len(), "{me:?}");
        assert!(me.start_ticks > 0 && me.command.contains("minipod_tests"), "{me:?}");
        assert!(processes_with_argument("minipod_tests").contains(&me));
        assert!(rss_kb(me.pid) >= pss_kb(me.pid).map(|pss| pss / 2), "RSS counts what PSS shares out");
        assert!(cpu_ticks(me.pid).is_some());
    }

    #[test]
    fn leftovers_are_found_by_name() {
        let dir = tempfile::tempdir().expect("a directory");
        let uid = "0c0ffee0-dead-beef-0000-000000000001";
        fs::create_dir_all(dir.path().join("kept-logs").join(uid)).expect("made");
        assert_eq!(remains(uid, &[dir.path()]), Vec::<String>::new());
        fs::create_dir_all(dir.path().join("pods").join(uid)).expect("made");
        assert_eq!(remains(uid, &[dir.path()]).len(), 1);
    }
}
