//! The on-disk layout of *retained logs*, the log tails that a node keeps after a pod is deleted. A *run*
//! (`RetainedRun`) is one execution of a container. Its `run_name` is the container's name on the node, which is
//! versioned for an injected sidecar.
//!
//! | file | content |
//! |---|---|
//! | `DIR/UID/record` | the deleted pod's [`RetainedPod`]. Written last, so a directory without it is an interrupted copy |
//! | `DIR/UID/CONTAINER.last`, `.previous` | the log tail of the container's last or previous run |
//! | `POD-LOGS/.pod` | the *checkpoint* of an existing pod: its record so far, in case the node reboots |

use std::collections::BTreeSet;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use minipod_fs::checksum;
use minipod_fs::replace::{Fsync, ReadableBy, replace, replace_by_exchange};
use minipod_proto::v1::{RetainedContainer, RetainedPod, RetainedRun};
use prost::Message;

use crate::file::read_tail;

const RECORD: &str = "record";
const CHECKPOINT: &str = ".pod";
/// The node keeps the logs of at most this many containers of a pod. So a record stays below
/// [`minipod_proto::retained_logs::MAX_RECORD_BYTES`].
const MAX_CONTAINERS: usize = 40;
const MAX_REASON_BYTES: usize = 32;
const MAX_MESSAGE_BYTES: usize = 300;
/// Most file systems allocate a multiple of this for each file and directory.
const BLOCK_BYTES: u64 = 4096;

/// Whether a name is a single path component. Names in a checkpoint are untrusted, because a hostPath volume can expose
/// the file to a pod.
pub(super) fn is_path_component(name: &str) -> bool {
    matches!(Path::new(name).components().next(), Some(Component::Normal(first)) if first == name)
}

fn read(path: &Path) -> Option<RetainedPod> {
    let stored = fs::read(path).ok()?;
    RetainedPod::decode(checksum::verify(&stored)?).ok().filter(|pod| is_path_component(&pod.uid))
}

/// Without the checksum, damage could move the logs to another namespace.
fn encode(pod: &RetainedPod) -> Vec<u8> {
    checksum::add(&pod.encode_to_vec())
}

pub(super) fn read_checkpoint(pod_logs: &Path) -> Option<RetainedPod> {
    read(&pod_logs.join(CHECKPOINT))
}

pub(super) fn write_checkpoint(pod_logs: &Path, pod: &RetainedPod) -> io::Result<()> {
    replace_by_exchange(&pod_logs.join(CHECKPOINT), &pod_logs.join(".pod.spare"), &encode(pod))
}

/// `None` if the copy was interrupted, or the record is damaged.
pub(super) fn read_record(dir: &Path) -> Option<RetainedPod> {
    read(&dir.join(RECORD)).filter(|pod| dir.ends_with(&pod.uid) && pod.removed_at.is_some())
}

pub(super) fn log_path(dir: &Path, container: &str, previous: bool) -> PathBuf {
    dir.join(format!("{container}.{}", if previous { "previous" } else { "last" }))
}

/// The record is deleted first, so that an interrupted removal leaves no record without its logs.
pub(super) fn remove(dir: &Path) -> io::Result<()> {
    let _ = fs::remove_file(dir.join(RECORD));
    minipod_fs::ignore_absence(fs::remove_dir_all(dir))
}

/// The disk space that a pod's retained logs use.
pub(super) fn disk_bytes(pod: &RetainedPod) -> u64 {
    let files = runs(pod).map(|run| run.bytes).chain([pod.encoded_len() as u64, BLOCK_BYTES]);
    files.map(|bytes| bytes.min(u32::MAX.into()).next_multiple_of(BLOCK_BYTES)).sum()
}

fn runs(pod: &RetainedPod) -> impl Iterator<Item = &RetainedRun> {
    pod.containers.iter().flat_map(|container| container.last.iter().chain(&container.previous))
}

fn has_failed(container: &RetainedContainer) -> bool {
    container.last.iter().chain(&container.previous).any(|run| run.has_failed)
}

/// Completes a record with the runs whose logs are in `pod_logs`, and drops the containers that have never run.
pub(super) fn complete(pod: &mut RetainedPod, pod_logs: &Path) {
    for container in &mut pod.containers {
        let mut newest = newest_runs(container, pod_logs).into_iter();
        (container.last, container.previous) = (newest.next(), newest.next());
    }

    pod.containers.retain(|container| container.last.is_some() && is_path_component(&container.name));
    if pod.container("").is_none() {
        let failed = pod.containers.iter().find(|container| has_failed(container));
        pod.default_container = failed.or(pod.containers.last()).map(|found| found.name.clone()).unwrap_or_default();
    }

    let need = |container: &RetainedContainer| (container.name == pod.default_container, has_failed(container));
    while pod.containers.len() > MAX_CONTAINERS
        && let Some(least) = (0..pod.containers.len()).min_by_key(|index| need(&pod.containers[*index]))
    {
        pod.containers.remove(least);
    }

    pod.has_failed |= pod.containers.iter().any(has_failed);
    pod.reason.truncate(pod.reason.floor_char_boundary(MAX_REASON_BYTES));
    pod.message.truncate(pod.message.floor_char_boundary(MAX_MESSAGE_BYTES));
}

/// The runs of a container, the newest first. The newest counts as failed if its exit status is unknown.
fn newest_runs(container: &RetainedContainer, pod_logs: &Path) -> Vec<RetainedRun> {
    let known = || container.last.iter().chain(&container.previous);
    let mut run_names: Vec<&str> =
        known().map(|run| run.run_name.as_str()).filter(|name| is_path_component(name)).collect();
    run_names.dedup();
    let mut all = Vec::new();
    for run_name in run_names {
        let of_name = || known().filter(|run| run.run_name == run_name);
        // A run that could not start has no log.
        let ended = of_name().filter(|run| run.exit_code.is_some()).map(|run| run.attempt);
        let attempts: BTreeSet<u32> = crate::attempts_in(&pod_logs.join(run_name)).chain(ended).collect();
        for attempt in attempts.into_iter().rev() {
            let unknown = RetainedRun { run_name: run_name.to_owned(), attempt, ..RetainedRun::default() };
            let mut run = of_name().find(|run| run.attempt == attempt).cloned().unwrap_or(unknown);
            run.has_failed |= run.exit_code.is_none() && all.is_empty();
            run.reason.truncate(run.reason.floor_char_boundary(MAX_REASON_BYTES));
            all.push(run);
        }
    }

    all
}

/// Copies the tail of each run's log from `pod_logs` into the new directory `dir`, and writes the record. Returns false
/// and writes nothing for a healthy pod without any output.
pub(super) fn copy(
    pod: &mut RetainedPod,
    pod_logs: &Path,
    dir: &Path,
    (run_bytes, pod_bytes): (u64, u64),
) -> io::Result<bool> {
    let run_bytes = run_bytes.min(pod_bytes / runs(pod).count().max(1) as u64);
    let make_dir = || fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    for container in &mut pod.containers {
        for (previous, run) in [(false, &mut container.last), (true, &mut container.previous)] {
            let Some(run) = run else { continue };
            let (end, is_cut) =
                read_tail(&pod_logs.join(&run.run_name).join(format!("{}.log", run.attempt)), run_bytes)?;
            (run.bytes, run.is_cut) = (end.len() as u64, is_cut);
            if !end.is_empty() {
                make_dir()?;
                fs::write(log_path(dir, &container.name, previous), end)?;
            }
        }
    }

    if pod.containers.is_empty() || !pod.has_failed && runs(pod).all(|run| run.bytes == 0) {
        return Ok(false);
    }

    make_dir()?;
    replace(&dir.join(RECORD), &dir.join("record.new"), &encode(pod), ReadableBy::Umask, Fsync::Nothing)?;
    Ok(true)
}
