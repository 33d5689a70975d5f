//! Removes a local cluster: its processes, pods, network, cgroups, mounts and files. A [`ClusterSlot`] is
//! the cluster's number with a lock file, and provides the names of all these parts.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use minipod_fs::mountinfo;
use rustix::process::Signal;

use super::directories::{self, BaseDir};
use super::error::LocalError;
use super::slot::{ClusterSlot, saved_file};
use super::{isolation, network, process, uplink};

/// How long a daemon may take to exit after SIGTERM.
const GRACE: Duration = Duration::from_secs(5);
/// How long to wait until killed processes have exited. The removal of each node's cgroup has the same time limit.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// The subdirectory of a node's data directory that holds the disk images and mounts of PVCs that are replicated to
/// another node.
pub(crate) const CLAIM_DISKS: &str = "claims/.disks";
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Removes all parts of a cluster, whatever state the cluster is in. Only data saved with `--keep-data` remains.
///
/// # Errors
/// [`LocalError::Leftovers`] with all parts that could not be removed.
pub fn remove(slot: &ClusterSlot) -> Result<(), LocalError> {
    stop_daemons(slot);
    let mut leftovers = Vec::new();

    // Only root's clusters have nodes. For another user, the links and cgroups with this number are not the cluster's.
    if directories::is_root() {
        kill_pods(&slot.run(), || cgroups(slot));
        leftovers.extend(network::remove(slot));
        leftovers.extend(uplink::remove(slot).err().map(|error| error.to_string()));
        leftovers.extend(isolation::remove(slot).err().map(|error| error.to_string()));
        leftovers.extend(remove_cgroups(cgroups(slot)));
    }

    let keeps_data = saved_file(slot.number()).exists();
    let mut roots = vec![slot.run()];
    if keeps_data {
        // A directory with saved data may be a disk that the user has mounted.
        roots.extend(child_dirs(&slot.data()).iter().flat_map(|dir| child_dirs(dir)));
    } else {
        roots.push(slot.data());
    }

    let mounts = unmount(&roots);
    if !mounts.is_empty() {
        // Removing the directories would delete the files of a mounted volume.
        return Err(LocalError::Leftovers([leftovers, mounts].concat().join("\n")));
    }

    child_dirs(&slot.data()).iter().for_each(|dir| release_claim_disks(dir));
    leftovers.extend(attached_claim_disks(&slot.data()));
    let data = (!keeps_data).then(|| slot.data());
    for dir in data.into_iter().chain([slot.run()]) {
        match fs::remove_dir_all(&dir) {
            // "Not empty" is not an error: another process may have created a new lock file meanwhile, and then owns
            // the directory.
            Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::DirectoryNotEmpty) => {
                leftovers.push(format!("{}: {error}", dir.display()));
            }
            _ => {}
        }
    }

    if leftovers.is_empty() { Ok(()) } else { Err(LocalError::Leftovers(leftovers.join("\n"))) }
}

/// Removes the parts of a node that a machine loses when it is switched off: processes, cgroups, mounts, the run
/// directory, and the state of its network. The node's data directory stays. The caller must have stopped the agent.
pub(super) fn power_off(slot: &ClusterSlot, index: usize) -> Result<(), LocalError> {
    let run = slot.node_run_dir(index);
    let name = slot.node_cgroup(index);
    let own_cgroups = || cgroups(slot).into_iter().filter(|dir| node_of_cgroup(dir) == name).collect();
    kill_pods(&run, own_cgroups);
    let mut leftovers = remove_cgroups(own_cgroups());
    leftovers.extend(unmount(&[run.clone(), slot.node_data_dir(index)]));
    release_claim_disks(&slot.node_data_dir(index));
    leftovers.extend(attached_claim_disks(&slot.node_data_dir(index)));
    if !leftovers.is_empty() {
        return Err(LocalError::Leftovers(leftovers.join("\n")));
    }

    fs::remove_dir_all(&run).map_err(LocalError::file("remove", &run))?;
    network::renew_machine(slot, index)
}

/// Removes every cluster that no running process owns: those left running on purpose, as by `minictl up`, and those
/// whose owner has crashed. Returns their numbers.
///
/// # Errors
/// The same errors as [`remove`].
pub fn remove_abandoned() -> Result<Vec<u8>, LocalError> {
    let mut removed = Vec::new();
    for number in BaseDir::Run.numbers() {
        if let Some(slot) = ClusterSlot::lock(number)? {
            remove(&slot)?;
            removed.push(number);
        }
    }
    Ok(removed)
}

/// Removes one cluster.
///
/// # Errors
/// When the cluster belongs to a running process, and the same errors as [`remove`].
pub fn remove_one(number: u8) -> Result<(), LocalError> {
    remove(&ClusterSlot::lock(number)?.ok_or(LocalError::Owned(number))?)
}

/// Removes one cluster with its saved data.
///
/// # Errors
/// As [`remove_one`].
pub fn delete_data(number: u8) -> Result<(), LocalError> {
    let slot = ClusterSlot::lock(number)?.ok_or(LocalError::Owned(number))?;
    // The file is missing if the cluster keeps no data.
    let _ = fs::remove_file(saved_file(number));
    remove(&slot)
}

/// Removes all clusters, and the directories that they share. Saved data stays if `keeps_data` is set.
///
/// # Errors
/// As [`remove_one`].
pub fn remove_all(keeps_data: bool) -> Result<(), LocalError> {
    for number in [BaseDir::Run, BaseDir::Data].into_iter().flat_map(BaseDir::numbers) {
        if keeps_data { remove_one(number)? } else { delete_data(number)? }
    }
    // Errors are expected: a directory may be missing, or still contain saved data.
    let _ = (fs::remove_dir_all(BaseDir::Run.path()), fs::remove_dir(BaseDir::Data.path()));
    Ok(())
}

fn stop_daemons(slot: &ClusterSlot) {
    let daemons = slot.recorded_processes();
    let living =
        || daemons.iter().filter(|(pid, start)| process::start_ticks(*pid) == Some(*start)).map(|(pid, _)| *pid);
    living().for_each(|pid| process::signal(pid, Signal::TERM));
    if !wait(GRACE, || living().next().is_none()) {
        living().for_each(|pid| process::signal(pid, Signal::KILL));
        wait(KILL_TIMEOUT, || living().next().is_none());
    }
}

/// Kills the containers of all pods, and each pod's supervisor (`minipod-podshim`), because they outlive the node
/// agents. Supervisors are found by the directory `run` in their command line, and containers by their cgroups.
fn kill_pods(run: &Path, cgroups: impl Fn() -> Vec<PathBuf>) {
    let run = format!("{}/", run.display());
    let supervisors = || process::all().into_iter().filter(|(_, command)| command.contains(&run)).map(|(pid, _)| pid);
    let contained = || cgroups().iter().flat_map(|dir| members(dir)).collect::<Vec<u32>>();
    wait(KILL_TIMEOUT, || {
        let left: Vec<u32> = supervisors().filter(|pid| *pid != std::process::id()).chain(contained()).collect();
        left.iter().for_each(|pid| process::signal(*pid, Signal::KILL));
        // With cgroup v1, the processes of a frozen pod die only once they are thawed.
        let states = cgroups().into_iter().flat_map(|root| child_dirs(&root)).map(|pod| pod.join("freezer.state"));
        for state in states.filter(|state| state.exists()) {
            // An error means that the cgroup has gone.
            let _ = fs::write(state, "THAWED");
        }
        left.is_empty()
    });
}

/// The `--cgroup-root` of the node that a cgroup at the top of a hierarchy belongs to.
fn node_of_cgroup(dir: &Path) -> &str {
    let name = dir.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name.strip_suffix("-gateway").unwrap_or(name)
}

/// The top cgroups of each node's pods and gateway, in every hierarchy.
fn cgroups(slot: &ClusterSlot) -> Vec<PathBuf> {
    let mounts = fs::read(mountinfo::OF_PROCESS).unwrap_or_default();
    let prefix = slot.cgroup_prefix();
    let mut roots = Vec::new();
    for hierarchy in mountinfo::parse(&mounts).filter(|mount| mount.file_system.starts_with(b"cgroup")) {
        for entry in fs::read_dir(hierarchy.point()).into_iter().flatten().flatten() {
            if network::is_numbered(node_of_cgroup(&entry.path()), &prefix) {
                roots.push(entry.path());
            }
        }
    }

    roots
}

/// The PIDs in a cgroup and in all cgroups below it.
fn members(dir: &Path) -> Vec<u32> {
    let mut pids: Vec<u32> = fs::read_to_string(dir.join("cgroup.procs"))
        .map(|text| text.lines().filter_map(|line| line.parse().ok()).collect())
        .unwrap_or_default();
    for child in child_dirs(dir) {
        pids.extend(members(&child));
    }
    pids
}

fn child_dirs(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path()).collect()
}

fn remove_cgroups(roots: Vec<PathBuf>) -> Vec<String> {
    let try_remove = |dir: &Path| {
        fn remove(dir: &Path) {
            child_dirs(dir).iter().for_each(|child| remove(child));
            // A cgroup stays busy for a moment after its last process exits, so the removal is retried for up to
            // `KILL_TIMEOUT`.
            let _ = fs::remove_dir(dir);
        }
        remove(dir);
        !dir.exists()
    };
    let stays = |dir: &PathBuf| !wait(KILL_TIMEOUT, || try_remove(dir));
    roots.into_iter().filter(stays).map(|dir| format!("cgroup {}", dir.display())).collect()
}

/// Unmounts everything below `roots`, the deepest mounts first. Returns the mounts that are left.
pub(crate) fn unmount(roots: &[PathBuf]) -> Vec<String> {
    for point in mounts_below(roots).iter().rev() {
        // These options keep umount from accessing the file system, whose server may be gone. Errors are ignored,
        // because mount propagation may already have removed the mount.
        let _ = Command::new("umount").args(["--lazy", "--no-canonicalize", "--internal-only"]).arg(point).output();
    }
    mounts_below(roots).iter().map(|point| format!("mount {}", point.display())).collect()
}

/// Ends what still uses a node's unmounted PVC disk images: `btrfs` commands that have outlived the agent, and copies
/// of the mounts in other mount namespaces. The kernel detaches those when their mount point is removed.
fn release_claim_disks(node_data_dir: &Path) {
    let disks = node_data_dir.join(CLAIM_DISKS);
    if !disks.is_dir() {
        return;
    }

    let prefix = format!("{}/", disks.display());
    for (pid, command) in process::all() {
        if command.starts_with("btrfs") && command.contains(&prefix) {
            process::signal(pid, Signal::KILL);
        }
    }

    for mount_point in child_dirs(&disks) {
        // Only an empty directory can be removed.
        let _ = fs::remove_dir(mount_point);
    }
}

/// Waits until the kernel has released the loop devices of the PVC disk images below `root`, which it does a moment
/// after their last unmount. Returns the devices that are left. A second device for the same file would damage its
/// content.
pub(crate) fn attached_claim_disks(root: &Path) -> Vec<String> {
    let Ok(root) = root.canonicalize() else { return Vec::new() };
    let describe = |device: fs::DirEntry| {
        let file = PathBuf::from(fs::read_to_string(device.path().join("loop/backing_file")).ok()?.trim_end());
        // The kernel also lists the devices of containers, whose files may have similar paths.
        let is_ours = file.starts_with(&root) && file.parent()?.ends_with(CLAIM_DISKS) && file.exists();
        is_ours.then(|| format!("loop device {} of {}", device.file_name().display(), file.display()))
    };

    let mut left = Vec::new();
    wait(KILL_TIMEOUT, || {
        left = fs::read_dir("/sys/block").into_iter().flatten().flatten().filter_map(describe).collect();
        left.is_empty()
    });
    left
}

/// The mount points at or below `roots`, the outer ones first.
pub(crate) fn mounts_below(roots: &[PathBuf]) -> Vec<PathBuf> {
    // The kernel lists paths with symbolic links resolved.
    let roots: Vec<PathBuf> = roots.iter().filter_map(|root| root.canonicalize().ok()).collect();
    let mounts = fs::read(mountinfo::OF_PROCESS).unwrap_or_default();
    let points = mountinfo::parse(&mounts).map(|mount| mount.point());
    let mut ours: Vec<PathBuf> = points.filter(|point| roots.iter().any(|root| point.starts_with(root))).collect();
    ours.sort();
    ours
}

/// Calls `done` repeatedly until it returns true. Returns false if that does not happen within `timeout`.
fn wait(timeout: Duration, mut done: impl FnMut() -> bool) -> bool {
    let start = Instant::now();
    loop {
        if done() {
            return true;
        }
        if start.elapsed() > timeout {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
