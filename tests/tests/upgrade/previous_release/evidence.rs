//! Reads what pods have recorded during an upgrade, and compares the objects before and after it.

use std::fs;
use std::path::Path;

use crate::support::until;

/// The fields of a pod that show the restart of a container or a sidecar, and their ids.
pub const POD_FIELDS: &str = "{.status.podIP} {.status.containerStatuses[*].restartCount} \
    {.status.containerStatuses[*].state} {.status.initContainerStatuses[*].state} \
    {.status.containerStatuses[*].containerID} {.status.initContainerStatuses[*].containerID}";

/// The lines that a pod has written so far.
fn lines_of(file: &Path) -> Vec<String> {
    let text = fs::read_to_string(file).unwrap_or_default();
    text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')).map(str::to_owned).collect()
}

/// Waits until a pod has written `more` additional lines, and returns all its lines.
pub fn await_more_lines(file: &Path, more: usize) -> Vec<String> {
    let wanted = lines_of(file).len() + more;
    until("more requests", || {
        Some(lines_of(file)).filter(|lines| lines.len() >= wanted).ok_or_else(|| format!("none in {}", file.display()))
    })
}

#[track_caller]
pub fn assert_same(before: &[String], now: &[String], after: &str) {
    let gone: Vec<_> = before.iter().filter(|line| !now.contains(line)).collect();
    let new: Vec<_> = now.iter().filter(|line| !before.contains(line)).collect();
    assert!(gone.is_empty() && new.is_empty(), "after {after}, {gone:#?} became {new:#?}");
}
