//! Remembers the nodes that were deleted while they were ready. Their pods still run, so their volumes stay attached
//! for a while. A server that starts meanwhile does not know of them.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// The pods of a deleted node are removed after 40 s. The rest is for their end and for the unmount.
const TIME_TO_END: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(super) struct DeletedNodes {
    is_ready: BTreeMap<String, bool>,
    deleted_at: BTreeMap<String, Instant>,
}

impl DeletedNodes {
    /// `is_ready` has all nodes that exist now.
    pub(super) fn update(&mut self, is_ready: BTreeMap<String, bool>, now: Instant) {
        for (name, was_ready) in std::mem::replace(&mut self.is_ready, is_ready) {
            if was_ready && !self.is_ready.contains_key(&name) {
                self.deleted_at.insert(name, now);
            }
        }
        self.deleted_at.retain(|_, since| now < *since + TIME_TO_END);
    }

    pub(super) fn may_write(&self, node: &str) -> bool {
        self.deleted_at.contains_key(node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_ready_node_keeps_its_volumes_after_its_deletion() {
        let start = Instant::now();
        let mut nodes = DeletedNodes::default();
        nodes.update([("ready".into(), true), ("silent".into(), false)].into(), start);
        for (now, keeps) in [(start, true), (start + TIME_TO_END / 2, true), (start + TIME_TO_END, false)] {
            nodes.update(BTreeMap::new(), now);
            assert_eq!([nodes.may_write("ready"), nodes.may_write("silent")], [keeps, false]);
        }
    }
}
