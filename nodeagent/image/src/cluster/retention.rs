//! Decides when a node deletes a blob of a cluster image (one uploaded with `minictl image load`). Does no I/O. All
//! times are measured since boot, and none is persisted.
//!
//! The API server sends a *table* of these images and of their replica holders, the nodes that store them, over the
//! node's *session* (its control stream). Only an *incremental update* of the table removes a blob at once. A full
//! snapshot that omits a blob may come from a restored or stale datastore, and the blob may be the last copy, so the
//! operator gets a day to notice.

use std::collections::{HashMap, HashSet};

use minipod_cluster_images::ImageTable;

/// How long a blob stays pinned (protected from deletion) for the image load or replica repair that uploaded or found
/// it.
pub(super) const PIN_MS: u64 = 3_600_000;
/// How long a blob is retained if the table does not mention it.
pub(super) const UNREFERENCED_MS: u64 = 24 * PIN_MS;
/// What remains of a pin when the node needs space. A load that makes progress renews or prolongs it in time.
pub(super) const SHORT_PIN_MS: u64 = 60_000;
const AT_ONCE: u64 = 0;

/// Tracks why, and until when, each of the node's blobs is retained.
#[derive(Debug, Default)]
pub(super) struct BlobRetention {
    /// The digests of the blobs for which this node is a replica holder. `None` until the current API server session
    /// has delivered its table, because any blob may have been assigned to the node in the meantime.
    assigned: Option<HashSet<String>>,
    /// By digest: the time from which a blob may be deleted, unless it is in `assigned`.
    expiry_ms: HashMap<String, u64>,
    /// The blobs that are retained for [`UNREFERENCED_MS`], because they may be last copies.
    unreferenced: HashSet<String>,
    /// The number of uploads in progress. An upload may outlast a pin, so pins do not age during uploads.
    uploads: usize,
}

impl BlobRetention {
    pub(super) fn pin(&mut self, digest: &str, now_ms: u64) {
        self.keep_until(digest, now_ms + PIN_MS);
    }

    /// Unpins a blob that has served its purpose.
    pub(super) fn release(&mut self, digest: &str) {
        self.expiry_ms.insert(digest.to_owned(), AT_ONCE);
    }

    /// Lets the blobs of failed and abandoned loads expire soon.
    pub(super) fn shorten_pins(&mut self, now_ms: u64) {
        for (digest, expiry_ms) in &mut self.expiry_ms {
            if !self.unreferenced.contains(digest) {
                *expiry_ms = (now_ms + SHORT_PIN_MS).min(*expiry_ms);
            }
        }
    }

    fn keep_until(&mut self, digest: &str, until_ms: u64) {
        let expiry_ms = self.expiry_ms.entry(digest.to_owned()).or_default();
        *expiry_ms = until_ms.max(*expiry_ms);
    }

    pub(super) fn begin_upload(&mut self) {
        self.uploads += 1;
    }

    pub(super) fn end_upload(&mut self, duration_ms: u64) {
        self.uploads -= 1;
        for expiry_ms in self.expiry_ms.values_mut().filter(|expiry_ms| **expiry_ms != AT_ONCE) {
            *expiry_ms += duration_ms;
        }
    }

    pub(super) fn has_session(&self) -> bool {
        self.assigned.is_some()
    }

    pub(super) fn end_session(&mut self) {
        self.assigned = None;
    }

    /// Applies the change of the table from `old` to `new`. `is_complete` is true for a full snapshot, and false for an
    /// incremental update.
    pub(super) fn apply_table(&mut self, node: &str, [old, new]: [&ImageTable; 2], is_complete: bool, now_ms: u64) {
        for (name, row) in &new.rows {
            let before = old.rows.get(name).map_or(&[][..], |row| &row.versions);
            for version in row.versions.iter().filter(|version| version.nodes.iter().any(|own| own == node)) {
                if !before.iter().any(|old| old.id == version.id && old.nodes.iter().any(|own| own == node)) {
                    // The table lists the replica, so the pins have served their purpose.
                    for blob in version.blobs() {
                        self.expiry_ms.remove(&blob.digest);
                        self.unreferenced.remove(&blob.digest);
                    }
                }
            }
        }

        let assigned: HashSet<String> = new.kept_by(node).into_iter().map(|blob| blob.digest).collect();
        for blob in old.kept_by(node).iter().filter(|blob| !assigned.contains(&blob.digest)) {
            self.keep_until(&blob.digest, if is_complete { now_ms + UNREFERENCED_MS } else { AT_ONCE });
            if is_complete {
                self.unreferenced.insert(blob.digest.clone());
            }
        }
        self.assigned = Some(assigned);
    }

    /// Which of the blobs on disk (`present`) are due for deletion.
    pub(super) fn expired(&mut self, present: &HashSet<String>, now_ms: u64) -> Vec<String> {
        let Some(assigned) = &self.assigned else { return Vec::new() };
        self.expiry_ms.retain(|digest, _| present.contains(digest));
        self.unreferenced.retain(|digest| present.contains(digest));

        let mut expired = Vec::new();
        for digest in present.difference(assigned) {
            if !self.expiry_ms.contains_key(digest) {
                self.unreferenced.insert(digest.clone());
            }
            let expiry_ms = *self.expiry_ms.entry(digest.clone()).or_insert(now_ms + UNREFERENCED_MS);
            if expiry_ms == AT_ONCE || (expiry_ms <= now_ms && self.uploads == 0) {
                expired.push(digest.clone());
            }
        }

        expired
    }
}

#[cfg(test)]
mod tests {
    use minipod_cluster_images::{ImageBlob, ImageRow, ImageVersion};

    use super::*;

    /// Runs the steps on a node that has the blob `b`. Returns the minute at which the blob is deleted, if that is
    /// within a week.
    fn minute_of_removal(steps: &str) -> Option<u64> {
        let version = |id: &str| ImageVersion {
            id: id.into(),
            config: Some(ImageBlob { digest: "b".into(), bytes: 1 }),
            nodes: vec!["n".into()],
            ..ImageVersion::default()
        };

        let mut retention = BlobRetention::default();
        let mut table = ImageTable::default();
        let present = HashSet::from(["b".to_owned()]);
        let mut steps = steps.split(", ");
        (0..7 * 24 * 60).find(|minute| {
            let now_ms = minute * 60_000;
            let mut words = steps.next().unwrap_or("wait").split(' ');
            match words.next().expect("a verb") {
                "hold" => retention.pin("b", now_ms),
                "prune" => retention.shorten_pins(now_ms),
                "upload" => retention.begin_upload(),
                "uploaded" => retention.end_upload(120 * 60_000),
                "disconnect" => retention.end_session(),
                "wait" => {}
                verb => {
                    let row = ImageRow { image: "i".into(), versions: words.map(version).collect() };
                    let new = ImageTable { rows: [("i".to_owned(), row)].into() };
                    retention.apply_table("n", [&table, &new], verb == "whole", now_ms);
                    table = new;
                }
            }
            !retention.expired(&present, now_ms).is_empty()
        })
    }

    #[test]
    fn only_an_incremental_update_removes_a_blob_at_once() {
        // Each step takes a minute. `whole` (a snapshot) and `change` (an incremental update) deliver a table that
        // assigns the listed versions to the node.
        for (steps, minute) in [
            ("wait", None),
            ("whole v1", None),
            ("whole", Some(24 * 60)),
            ("whole v1, whole", Some(1 + 24 * 60)),
            ("whole v1, whole, change", Some(1 + 24 * 60)),
            ("whole v1, whole, whole v1", None),
            ("whole v1, whole, whole v1, change", Some(3)),
            ("whole v1, change", Some(1)),
            ("whole v1 v2, change v2", None),
            ("hold, whole", Some(60)),
            ("hold, whole, disconnect", None),
            ("hold, whole, change v1, change", Some(3)),
            ("whole v1, hold, change v1, change", Some(61)),
            ("whole v1, hold, change v1 v2, change", Some(3)),
            ("hold, whole, upload", None),
            ("hold, whole, upload, uploaded", Some(180)),
            ("whole v1, upload, change", Some(2)),
            ("hold, whole, prune", Some(3)),
            ("whole v1, hold, prune, change", Some(3)),
            ("hold, whole, prune, hold", Some(63)),
            ("hold, whole, upload, prune", None),
            ("whole v1, hold, prune", None),
            ("whole, hold, prune", Some(24 * 60)),
            ("whole v1, whole, prune", Some(1 + 24 * 60)),
        ] {
            assert_eq!(minute_of_removal(steps), minute, "{steps}");
        }
    }
}
