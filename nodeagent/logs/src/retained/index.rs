//! The in-memory list of the deleted pods whose logs the node retains.
//!
//! The list consists of three allocations, however long it is. Its entries outlive their pods by a day, so allocations
//! of their own would keep the allocator from returning the pages that those pods have used.

use std::collections::HashSet;
use std::ops::Range;

use minipod_proto::v1::RetainedPod;
use prost::Message;

use super::files;

/// A pod with retained logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct IndexedPod<'a> {
    pub uid: &'a str,
    pub name: &'a str,
    pub namespace_uid: &'a str,
    /// The top-level workload. Empty for a pod without one.
    pub workload: &'a str,
    pub has_failed: bool,
    pub removed_ms: i64,
    pub disk_bytes: u64,
    /// The encoded [`RetainedPod`], which takes a fraction of the memory of a decoded one.
    record: &'a [u8],
}

impl IndexedPod<'_> {
    pub(super) fn decoded(self) -> RetainedPod {
        RetainedPod::decode(self.record).unwrap_or_default()
    }
}

/// The pods with retained logs, in the order in which they were added.
#[derive(Debug, Default)]
pub(super) struct Index {
    entries: Vec<Entry>,
    text: String,
    records: Vec<u8>,
}

/// An [`IndexedPod`], with ranges of [`Index::text`] and [`Index::records`] in place of its references.
#[derive(Debug)]
struct Entry {
    uid: Range<usize>,
    name: Range<usize>,
    namespace_uid: Range<usize>,
    workload: Range<usize>,
    has_failed: bool,
    removed_ms: i64,
    disk_bytes: u64,
    record: Range<usize>,
}

impl Index {
    pub(super) fn add(&mut self, pod: &RetainedPod) {
        self.push(IndexedPod {
            uid: &pod.uid,
            name: &pod.name,
            namespace_uid: &pod.namespace_uid,
            workload: pod.workloads.first().map_or("", String::as_str),
            has_failed: pod.has_failed,
            removed_ms: pod.removed_at.unwrap_or_default().unix_ms(),
            disk_bytes: files::disk_bytes(pod),
            record: &pod.encode_to_vec(),
        });
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = IndexedPod<'_>> {
        self.entries.iter().map(|entry| IndexedPod {
            uid: &self.text[entry.uid.clone()],
            name: &self.text[entry.name.clone()],
            namespace_uid: &self.text[entry.namespace_uid.clone()],
            workload: &self.text[entry.workload.clone()],
            has_failed: entry.has_failed,
            removed_ms: entry.removed_ms,
            disk_bytes: entry.disk_bytes,
            record: &self.records[entry.record.clone()],
        })
    }

    /// Removes the pods at these positions, and frees their memory. Returns their uids.
    pub(super) fn remove(&mut self, positions: &HashSet<usize>) -> Vec<String> {
        let mut removed = Vec::new();
        if positions.is_empty() {
            return removed;
        }

        let mut kept = Vec::new();
        for (position, pod) in self.iter().enumerate() {
            if positions.contains(&position) {
                removed.push(pod.uid.to_owned());
            } else {
                kept.push(pod);
            }
        }

        *self = Self::of(&kept);
        removed
    }

    /// An index of these pods. The records, which are most of its size, get their room at once.
    pub(super) fn of(pods: &[IndexedPod]) -> Self {
        let records = Vec::with_capacity(pods.iter().map(|pod| pod.record.len()).sum());
        let mut index = Self { records, ..Self::default() };
        for pod in pods {
            index.push(*pod);
        }
        index
    }

    fn push(&mut self, pod: IndexedPod) {
        let record_start = self.records.len();
        self.records.extend_from_slice(pod.record);

        let entry = Entry {
            uid: self.push_text(pod.uid),
            name: self.push_text(pod.name),
            namespace_uid: self.push_text(pod.namespace_uid),
            workload: self.push_text(pod.workload),
            has_failed: pod.has_failed,
            removed_ms: pod.removed_ms,
            disk_bytes: pod.disk_bytes,
            record: record_start..self.records.len(),
        };
        self.entries.push(entry);
    }

    fn push_text(&mut self, text: &str) -> Range<usize> {
        let start = self.text.len();
        self.text.push_str(text);
        start..self.text.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(number: usize) -> RetainedPod {
        RetainedPod {
            uid: format!("uid-{number}"),
            namespace_uid: format!("namespace-{number}"),
            workloads: vec![format!("Job/{number}")],
            ..RetainedPod::default()
        }
    }

    #[test]
    fn a_removal_keeps_the_other_pods_and_frees_the_memory() {
        let mut index = Index::default();
        for number in 0..1_000 {
            index.add(&pod(number));
        }

        let removed = index.remove(&(0..1_000).filter(|position| ![7, 500].contains(position)).collect());
        assert_eq!((removed.len(), removed[7].as_str()), (998, "uid-8"));

        let keys: Vec<_> = index.iter().map(|pod| [pod.uid, pod.namespace_uid, pod.workload]).collect();
        assert_eq!(keys, [["uid-7", "namespace-7", "Job/7"], ["uid-500", "namespace-500", "Job/500"]]);
        assert_eq!(index.iter().map(IndexedPod::decoded).collect::<Vec<_>>(), [pod(7), pod(500)]);

        let bytes = index.entries.capacity() * size_of::<Entry>() + index.text.capacity() + index.records.capacity();
        assert!(bytes < 1_000, "{bytes} bytes for two pods");
    }
}
