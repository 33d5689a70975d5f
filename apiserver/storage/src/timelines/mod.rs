//! Identifies the datastore's history, so that whoever has seen a revision can tell later whether the datastore still
//! has it. The revision alone cannot: a datastore that has gone back in time soon reaches the same revisions again.
//!
//! The history is divided into *timelines* with random ids. An API server begins a new one whenever the datastore may
//! have been exchanged unseen. A [`HistoryPosition`] is part of the history if its revision lies within its timeline.
//! `docs/design/datastore-rollback.md` has the reasoning.

mod restore;
#[cfg(test)]
mod tests;

use minipod_proto::v1::HistoryPosition;
use minipod_store::admin::RESTORED_KEY;
use prost::Message;

pub use self::restore::LastRestore;
use crate::{CommitOutcome, Guard, KeyWrite, Storage, StoreError, keys};

/// How many timelines are remembered. Each takes about 16 bytes.
const MAX_TIMELINES: usize = 256;
/// How many restores are remembered. Nodes remember more, so that they know each of these that they have followed.
const MAX_RESTORES: usize = 8;
/// A restore raises the revision by 1,000,000,000. That identifies one by `etcdutl` or an earlier release, which leave
/// no marker.
const RESTORE_GAP: i64 = 500_000_000;

/// The value of [`keys::TIMELINES`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Timelines {
    /// The oldest first.
    #[prost(message, repeated, tag = "1")]
    timelines: Vec<Timeline>,
    /// The ids of the timelines that a restore began, the oldest first.
    #[prost(fixed64, repeated, tag = "2")]
    restores: Vec<u64>,
    /// Release 0.1.3 skips this field, and behaves as it always has.
    #[prost(message, optional, tag = "3")]
    pub last_restore: Option<LastRestore>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
struct Timeline {
    #[prost(fixed64, tag = "1")]
    id: u64,
    /// The revision of the write that began it. For the newest timeline, only the key's revision says that.
    #[prost(int64, tag = "2")]
    start: i64,
}

/// How a datastore relates to a position that was seen earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Continuity {
    /// It has all changes up to the position.
    Continues,
    /// An administrator has restored it from a snapshot since.
    Restored,
    /// It lacks changes.
    WentBack,
    /// The position is older than the remembered timelines.
    Unknown,
}

impl Timelines {
    /// Decodes the value that was written at `revision`. An invalid value has no timelines.
    #[must_use]
    pub fn read(value: &[u8], revision: i64) -> Timelines {
        let mut read = Timelines::decode(value).unwrap_or_default();
        read.set_newest_start(revision);
        read
    }

    fn set_newest_start(&mut self, revision: i64) {
        if let Some(newest) = self.timelines.last_mut() {
            newest.start = revision;
        }
    }

    fn newest_id(&self) -> Option<u64> {
        self.timelines.last().map(|timeline| timeline.id)
    }

    /// The position of a datastore that has these timelines at `revision`, without the cluster's id and the time.
    #[must_use]
    pub fn position(&self, revision: i64) -> Option<HistoryPosition> {
        let timeline = self.newest_id()?;
        Some(HistoryPosition { timeline, revision, restores: self.restores.clone(), ..HistoryPosition::default() })
    }

    /// How a datastore that has these timelines at `revision` relates to `seen`.
    #[must_use]
    pub fn continuity(&self, seen: &HistoryPosition, revision: i64) -> Continuity {
        let begun = self.timelines.partition_point(|timeline| timeline.start <= seen.revision);
        let (earlier, later) = self.timelines.split_at(begun);

        let has_new_restore = self.restores.last().is_some_and(|restore| !seen.restores.contains(restore));
        let has_gap = later.first().is_some_and(|next| next.start.saturating_sub(seen.revision) > RESTORE_GAP);

        match earlier.last() {
            _ if has_gap => Continuity::Restored,
            Some(timeline) if timeline.id == seen.timeline && seen.revision <= revision => Continuity::Continues,
            _ if has_new_restore => Continuity::Restored,
            None if later.len() >= MAX_TIMELINES => Continuity::Unknown,
            _ => Continuity::WentBack,
        }
    }

    /// The revision from which the datastore has continued after its last restore. 0 if it remembers none.
    #[must_use]
    pub fn restored_at(&self) -> i64 {
        let restored = self.timelines.iter().rfind(|timeline| self.restores.contains(&timeline.id));
        restored.map_or(0, |timeline| timeline.start)
    }

    fn begin(&mut self, id: u64, is_restore: bool) {
        push_bounded(&mut self.timelines, Timeline { id, start: 0 }, MAX_TIMELINES);
        if is_restore {
            push_bounded(&mut self.restores, id, MAX_RESTORES);
        }
    }
}

fn random_id() -> u64 {
    let (high_bits, low_bits) = uuid::Uuid::new_v4().as_u64_pair();
    high_bits ^ low_bits
}

fn push_bounded<T>(list: &mut Vec<T>, item: T, limit: usize) {
    list.push(item);
    list.drain(..list.len().saturating_sub(limit));
}

/// The result of a linearizable read of the timelines.
#[derive(Debug, Clone)]
pub struct StoredHistory {
    timelines: Timelines,
    /// The datastore's revision.
    revision: i64,
    /// The revision of [`keys::TIMELINES`]; 0 if it does not exist.
    written_at: i64,
    /// The revision of the marker that a restore leaves; 0 once a timeline has taken its place.
    marked_at: i64,
}

impl StoredHistory {
    /// See [`Timelines::position`].
    #[must_use]
    pub fn position(&self) -> Option<HistoryPosition> {
        self.timelines.position(self.revision)
    }

    /// How the datastore relates to `seen`.
    #[must_use]
    pub fn continuity(&self, seen: &HistoryPosition) -> Continuity {
        if self.has_restore_marker() { Continuity::Restored } else { self.timelines.continuity(seen, self.revision) }
    }

    /// Whether the datastore was restored, and no timeline records that yet.
    #[must_use]
    pub fn has_restore_marker(&self) -> bool {
        self.marked_at > 0
    }

    fn unchanged(&self) -> Vec<Guard> {
        vec![Guard::new(keys::TIMELINES, self.written_at), Guard::new(RESTORED_KEY, self.marked_at)]
    }
}

impl Storage {
    /// Reads the timelines.
    ///
    /// # Errors
    /// When the datastore cannot be read.
    pub async fn history(&self) -> Result<StoredHistory, StoreError> {
        // In this order, a restore shows either in the marker or in the timeline that replaces it.
        let (marker, _) = self.get(RESTORED_KEY).await?;
        let (stored, revision) = self.get(keys::TIMELINES).await?;

        Ok(StoredHistory {
            timelines: stored.as_ref().map(|item| Timelines::read(&item.value, item.revision)).unwrap_or_default(),
            revision,
            written_at: stored.map_or(0, |item| item.revision),
            marked_at: marker.map_or(0, |item| item.revision),
        })
    }

    /// Begins a new timeline after `history`, unless another API server has just done so. A datastore that takes no
    /// writes keeps its timeline, and cannot reach any revision again either.
    pub async fn begin_timeline(&self, history: &StoredHistory) {
        // Boxed, because this future is large, and each registration's future contains it.
        let begun = if history.has_restore_marker() {
            Box::pin(self.close_cluster(history)).await
        } else {
            self.write_timeline(history, history.timelines.last_restore).await
        };

        if let Err(error) = begun {
            tracing::warn!(%error, "the datastore keeps its timeline");
        }
    }

    /// Returns false if the timelines have changed since `history` was read.
    async fn write_timeline(
        &self,
        history: &StoredHistory,
        last_restore: Option<LastRestore>,
    ) -> Result<bool, StoreError> {
        let mut next = Timelines { last_restore, ..history.timelines.clone() };
        next.begin(random_id(), history.has_restore_marker());

        let writes =
            vec![KeyWrite::Put(keys::TIMELINES.into(), next.encode_to_vec()), KeyWrite::Delete(RESTORED_KEY.into())];
        Ok(matches!(self.txn(history.unchanged(), writes).await?, CommitOutcome::Done { .. }))
    }

    /// Begins a new timeline if the one with this id is still the newest.
    ///
    /// # Errors
    /// When the datastore cannot be read.
    pub async fn end_timeline(&self, id: u64) -> Result<(), StoreError> {
        // Thousands of sessions may end together, and one write serves them all.
        let _guard = self.ending_timeline.lock().await;

        let history = self.history().await?;
        if history.timelines.newest_id() == Some(id) {
            self.begin_timeline(&history).await;
        }

        Ok(())
    }
}
