//! Creates and removes cgroup directories, enables their controllers, thaws them, and lists their processes.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use minipod_fs::{FileError, file_error};

/// The cgroup v2 controllers that a cgroup enables for its children. `io` is only used for accounting, in the node's
/// metrics.
const V2_CONTROLLERS: [&str; 5] = ["cpu", "memory", "pids", "cpuset", "io"];

/// How often to move the processes out of a cgroup before giving up. A process that forks meanwhile leaves its child
/// behind, and one that is exiting cannot be moved.
const MAX_MOVE_ROUNDS: usize = 100;

/// Creates a v1 cgroup and its parents. Returns false if the cgroup exists already.
pub(super) fn create_v1(dir: &Path) -> Result<bool, FileError> {
    match fs::create_dir(dir) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(_) => fs::create_dir_all(dir).map_err(file_error("create cgroup", dir)).map(|()| true),
    }
}

/// Creates a v2 cgroup and its parents, and enables the controllers on each level below the mount point.
pub(super) fn create_v2(dir: &Path) -> Result<(), FileError> {
    if let Some(parent) = dir.parent().filter(|parent| !parent.join("cgroup.subtree_control").exists()) {
        create_v2(parent)?;
    }
    if let Some(parent) = dir.parent() {
        enable_controllers(parent)?;
    }
    create_if_missing(dir)
}

fn create_if_missing(dir: &Path) -> Result<(), FileError> {
    match fs::create_dir(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(file_error("create cgroup", dir)(error)),
        _ => Ok(()),
    }
}

/// Enables the controllers that minipod uses for the children of a cgroup.
pub(super) fn enable_controllers(dir: &Path) -> Result<(), FileError> {
    let path = dir.join("cgroup.subtree_control");
    let available = fs::read_to_string(dir.join("cgroup.controllers")).unwrap_or_default();
    let enabled = fs::read_to_string(&path).unwrap_or_default();
    let Some(request) = enable_request(&available, &enabled) else { return Ok(()) };

    // A cgroup that has processes cannot enable controllers. This happens if the agent runs in a container: the top
    // cgroup then contains the agent itself.
    let mut result = write_value(&path, &request);
    for _ in 0..MAX_MOVE_ROUNDS {
        if !result.as_ref().is_err_and(is_busy) {
            break;
        }
        move_processes_down(dir)?;
        sleep(Duration::from_millis(1));
        result = write_value(&path, &request);
    }

    result.map_err(file_error("hand down controllers in", &path))
}

/// The text for `cgroup.subtree_control` that enables the missing controllers, if there are any.
///
/// They must be in one request, which the kernel grants or refuses as a whole. It would grant `+cpu` alone even to a
/// cgroup with processes. That makes the cgroup the root of a threaded subtree, which can never have `memory`
/// (cgroups(7), "Cgroups version 2 thread mode").
fn enable_request(available: &str, enabled: &str) -> Option<String> {
    let has = |list: &str, name: &str| list.split_ascii_whitespace().any(|word| word == name);
    let missing = V2_CONTROLLERS.into_iter().filter(|name| has(available, name) && !has(enabled, name));
    let words: Vec<String> = missing.map(|name| format!("+{name}")).collect();

    (!words.is_empty()).then(|| words.join(" "))
}

/// Moves the processes of a cgroup to a new child cgroup, `minipod-init`.
fn move_processes_down(dir: &Path) -> Result<(), FileError> {
    let child = dir.join("minipod-init");
    create_if_missing(&child)?;
    let procs = child.join("cgroup.procs");
    for pid in own_pids(dir) {
        match write_value(&procs, &pid.to_string()) {
            Err(error) if error.raw_os_error() != Some(libc::ESRCH) => {
                return Err(file_error("move a process to", &procs)(error));
            }
            _ => {}
        }
    }

    Ok(())
}

pub(super) fn is_busy(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EBUSY | libc::ENOTEMPTY))
}

/// Writes a value with a single write, because the kernel handles each write as a separate command.
pub(super) fn write_value(path: &Path, value: &str) -> io::Result<()> {
    OpenOptions::new().write(true).open(path)?.write_all(value.as_bytes())
}

fn own_pids(dir: &Path) -> Vec<u32> {
    let text = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid != 0).collect()
}

fn subgroups(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path()).collect()
}

pub(super) fn pids(dir: &Path) -> Vec<u32> {
    let mut all = own_pids(dir);
    all.extend(subgroups(dir).iter().flat_map(|sub| pids(sub)));
    all
}

/// Whether a v2 cgroup enables controllers for its children.
pub(super) fn has_enabled_controllers(dir: &Path) -> bool {
    fs::read_to_string(dir.join("cgroup.subtree_control")).is_ok_and(|controllers| !controllers.trim().is_empty())
}

/// Finds the cgroup that contains a process: `dir` itself or a cgroup below `dir`.
pub(super) fn find_process(dir: &Path, pid: u32) -> Option<PathBuf> {
    if own_pids(dir).contains(&pid) {
        return Some(dir.to_owned());
    }
    subgroups(dir).iter().find_map(|sub| find_process(sub, pid))
}

pub(super) fn thaw(dir: &Path) {
    let _ = write_value(&dir.join("freezer.state"), "THAWED");
    subgroups(dir).iter().for_each(|sub| thaw(sub));
}

pub(super) fn remove_dir(dir: &Path) -> io::Result<()> {
    match fs::remove_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        // The cgroup contains other cgroups or processes. Remove the child cgroups and try again. An error then means
        // that the cgroup still has processes.
        Err(error) if is_busy(&error) => {
            subgroups(dir).iter().try_for_each(|sub| remove_dir(sub))?;
            minipod_fs::ignore_absence(fs::remove_dir(dir))
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_missing_controllers_are_requested_at_once() {
        for (available, enabled, request) in [
            ("cpuset cpu io memory hugetlb pids\n", "", Some("+cpu +memory +pids +cpuset +io")),
            ("cpuset memory pids\n", "memory pids\n", Some("+cpuset")),
            ("memory pids\n", "memory pids\n", None),
        ] {
            assert_eq!(enable_request(available, enabled).as_deref(), request, "{available}");
        }
    }
}
