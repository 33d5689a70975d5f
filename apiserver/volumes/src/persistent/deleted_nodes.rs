//! Remembers the nodes that were deleted while they were ready. Their pods still run, so their volumes stay attached
//! for a while. A server that starts meanwhile does not know of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

/// The pods of a deleted node are removed after 40 s. The rest is for their termination and for the unmount.
const DETACH_DELAY: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(super) struct DeletedNodes {
    /// The nodes that were ready at their last change.
    ready: BTreeSet<String>,
    deleted_at: BTreeMap<String, Instant>,
}

impl DeletedNodes {
    pub(super) fn note_state(&mut self, node: &str, is_ready: bool) {
        if is_ready {
            self.ready.insert(node.to_owned());
        } else {
            self.ready.remove(node);
        }
    }

    pub(super) fn note_deletion(&mut self, node: &str, now: Instant) {
        self.deleted_at.retain(|_, since| now < *since + DETACH_DELAY);
        self.deleted_at.extend(self.ready.take(node).map(|name| (name, now)));
    }

    /// The nodes that were ready at their last change.
    pub(super) fn ready(&self) -> Vec<String> {
        self.ready.iter().cloned().collect()
    }

    /// Until when the pods of a deleted node may still write. `is_gone` says that a reconcile pass did not find the
    /// Node, which can happen before [`DeletedNodes::note_deletion`].
    pub(super) fn writes_until(&self, node: &str, is_gone: bool, now: Instant) -> Option<Instant> {
        let since = if is_gone && self.ready.contains(node) { now } else { *self.deleted_at.get(node)? };
        Some(since + DETACH_DELAY).filter(|end| now < *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_ready_node_keeps_its_volumes_after_its_deletion() {
        let start = Instant::now();
        let end = Some(start + DETACH_DELAY);
        let mut nodes = DeletedNodes::default();
        nodes.note_state("ready", true);
        nodes.note_state("silent", true);
        nodes.note_state("silent", false);
        assert_eq!([false, true].map(|is_gone| nodes.writes_until("ready", is_gone, start)), [None, end]);

        nodes.note_deletion("ready", start);
        nodes.note_deletion("silent", start);
        for (now, until) in [(start, end), (start + DETACH_DELAY / 2, end), (start + DETACH_DELAY, None)] {
            assert_eq!(["ready", "silent"].map(|node| nodes.writes_until(node, true, now)), [until, None]);
        }
    }
}
