//! The watch cache's history: keeps past changes, as encoded bytes, so that a watch can resume after a broken
//! connection.
//!
//! A decoded object takes about ten times the memory of its encoded bytes, so the history has only the bytes, and a
//! resumed watch decodes them again. The code that checks inter-pod rules, such as anti-affinity, reads changes many
//! times a second. While it does, the latest changes also stay decoded ([`RecentChanges`]).

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
};

use bytes::Bytes;
use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{Kind, v1::watch_event::Type};

use crate::{Cache, Limits, change::CacheChange, entry::CachedObject, filter::Filter, rules::counter, watcher};

/// Memory overhead per change, on top of its encoded bytes: the structs below, the key, and allocator overhead.
/// Measured and rounded up.
const CHANGE_BYTES: usize = 256;

/// Maximum number of decoded changes per kind in [`RecentChanges`]. This is more than occur between two pod bindings in
/// a busy cluster, and uses at most about 15 MB.
pub(super) const MAX_RECENT_CHANGES: usize = 1_024;

/// A compaction leaves this many changes of each kind, as Kubernetes' watch cache does. A client that asks for no
/// bookmarks resumes at its last event, however old that is.
pub(super) const MIN_CHANGES: usize = 100;

/// The state of an object at a revision, encoded.
#[derive(Debug)]
struct Version {
    /// The stored value.
    inner: Bytes,
    revision: i64,
}

impl Version {
    fn of(entry: &CachedObject) -> Version {
        Version { inner: entry.inner.clone(), revision: entry.revision }
    }
}

/// An encoded change to one object.
#[derive(Debug)]
pub struct HistoryEntry {
    /// The revision of the change.
    pub revision: i64,
    key: Box<str>,
    /// `None`: the object was new.
    before: Option<Version>,
    /// `None`: the object was deleted.
    after: Option<Version>,
}

impl HistoryEntry {
    fn of(change: &CacheChange) -> HistoryEntry {
        HistoryEntry {
            revision: change.revision,
            key: change.last().key.as_str().into(),
            before: change.before.as_deref().map(Version::of),
            after: change.after.as_deref().map(Version::of),
        }
    }

    /// The memory that dropping this change frees. Its `after` stays in use: as the cache's object, or as the `before`
    /// of a later change.
    fn bytes(&self) -> usize {
        CHANGE_BYTES + self.key.len() + self.before.as_ref().map_or(0, |version| version.inner.len())
    }

    /// The event that a watcher with this filter gets for the change; `None` if it gets none.
    ///
    /// # Errors
    /// When a version cannot be decoded.
    pub fn event_for(
        &self,
        cache: &Cache,
        kind: Kind,
        filter: &Filter,
    ) -> Result<Option<(Type, Arc<CachedObject>)>, ApiError> {
        if !filter.has_key(&self.key) {
            return Ok(None);
        }

        let decode =
            |version: &Version| CachedObject::decode_shared(kind, &self.key, version.inner.clone(), version.revision);
        // Without selectors every version matches and need not be decoded.
        let matches = |version: &Option<Version>| match version {
            None => Ok(false),
            Some(_) if !filter.selects() => Ok(true),
            Some(version) => decode(version).map(|entry| filter.matches(&entry)),
        };
        let Some(event) = watcher::event(matches(&self.before)?, matches(&self.after)?) else {
            return Ok(None);
        };

        // See `CacheChange::departed` for the state that a DELETED event shows.
        let shown = if event == Type::Deleted { &self.before } else { &self.after };
        let Some(shown) = shown else { return Ok(None) };
        Ok(Some((event, self.entry(cache, kind, shown)?)))
    }

    /// A version as of this change. A stalled watcher holds a whole transaction of these, so it gets the cache's own
    /// entry if that is still current, and otherwise one that is not decoded.
    fn entry(&self, cache: &Cache, kind: Kind, version: &Version) -> Result<Arc<CachedObject>, ApiError> {
        match cache.get(kind, &self.key) {
            Some(current) if current.revision == self.revision && current.inner == version.inner => Ok(current),
            _ => CachedObject::undecoded_from(kind, &self.key, version.inner.clone(), self.revision).map(Arc::new),
        }
    }
}

/// The past changes of one kind.
#[derive(Debug, Default)]
struct Changes {
    queue: VecDeque<Arc<HistoryEntry>>,
    bytes: usize,
    /// `queue` has every change after this revision.
    oldest: i64,
    /// Whether the transaction of revision `oldest` is known to have had several changes.
    is_oldest_shared: bool,
}

impl Changes {
    fn drop_oldest(&mut self) -> usize {
        let Some(dropped) = self.queue.pop_front() else { return 0 };
        let bytes = dropped.bytes();
        self.bytes -= bytes;

        let has_next = self.queue.front().is_some_and(|next| next.revision == dropped.revision);
        self.is_oldest_shared = has_next || dropped.revision == self.oldest;
        self.oldest = dropped.revision;
        bytes
    }
}

/// The past changes of all kinds, under a shared memory limit.
#[derive(Debug)]
pub struct ChangeHistory {
    kinds: [Changes; Kind::COUNT],
    bytes: usize,
}

impl Default for ChangeHistory {
    fn default() -> ChangeHistory {
        ChangeHistory { kinds: std::array::from_fn(|_| Changes::default()), bytes: 0 }
    }
}

impl ChangeHistory {
    /// Drops all changes. From now on it keeps those after `revision`.
    pub fn restart(&mut self, revision: i64) {
        *self = ChangeHistory::default();
        for changes in &mut self.kinds {
            changes.oldest = revision;
        }
    }

    /// The memory used by all changes.
    #[cfg(test)]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of changes for which the queues have space.
    #[cfg(test)]
    pub fn capacity(&self) -> usize {
        self.kinds.iter().map(|changes| changes.queue.capacity()).sum()
    }

    /// The oldest revision that a watch of this kind can be resumed from.
    pub fn oldest(&self, kind: Kind) -> i64 {
        self.kinds[kind as usize].oldest
    }

    /// See [`Cache::has_dropped_shared_revision`].
    pub fn has_dropped_shared_revision(&self, kind: Kind, revision: i64) -> bool {
        let changes = &self.kinds[kind as usize];
        changes.oldest == revision && changes.is_oldest_shared
    }

    /// The changes of a kind after a revision.
    pub fn after(&self, kind: Kind, revision: i64) -> VecDeque<Arc<HistoryEntry>> {
        let queue = &self.kinds[kind as usize].queue;
        queue.range(queue.partition_point(|past| past.revision <= revision)..).cloned().collect()
    }

    /// Drops the transactions before a revision, apart from the last [`MIN_CHANGES`] changes of each kind.
    pub fn compact(&mut self, revision: i64) {
        for changes in &mut self.kinds {
            let Some(first_kept) = changes.queue.iter().nth_back(MIN_CHANGES - 1) else { continue };
            let end = revision.min(first_kept.revision);

            while changes.queue.front().is_some_and(|past| past.revision < end) {
                self.bytes -= changes.drop_oldest();
            }
            changes.queue.shrink_to(2 * changes.queue.len());
        }
    }

    /// Adds a change. If the history exceeds a limit, it drops the oldest changes of the kind that uses the most
    /// memory. So an object that is written repeatedly does not shorten the history of other kinds.
    pub fn keep(&mut self, kind: Kind, change: &CacheChange, limits: Limits) {
        let past = HistoryEntry::of(change);
        let changes = &mut self.kinds[kind as usize];
        changes.bytes += past.bytes();
        self.bytes += past.bytes();
        changes.queue.push_back(Arc::new(past));
        if changes.queue.len() > limits.history {
            self.bytes -= changes.drop_oldest();
        }

        while self.bytes > limits.history_bytes
            && let Some(largest) = self.kinds.iter_mut().max_by_key(|changes| changes.bytes)
        {
            self.bytes -= largest.drop_oldest();
        }
    }
}

/// The latest changes of one kind, decoded. They are kept only while they are being read.
#[derive(Debug, Default)]
pub struct RecentChanges {
    changes: VecDeque<(i64, counter::PodChange)>,
    /// All changes after this revision are in `changes`.
    since: i64,
    /// The number of [`RecentChanges::tick`] calls left until the changes are dropped. Each read resets it. At 0, no
    /// changes are recorded.
    ticks_left: AtomicU8,
}

impl RecentChanges {
    /// Drops all changes up to `revision`, which must be the current one.
    pub fn restart(&mut self, revision: i64) {
        self.changes = VecDeque::new();
        self.since = revision;
    }

    /// The changes after a revision; `None` if some are missing. Also enables recording by [`RecentChanges::keep`] for
    /// a while.
    pub fn after(&self, revision: i64) -> Option<Vec<counter::PodChange>> {
        self.ticks_left.store(2, Ordering::Relaxed);
        let first = self.changes.partition_point(|(at, _)| *at <= revision);
        (revision >= self.since).then(|| self.changes.range(first..).map(|(_, change)| change.clone()).collect())
    }

    /// Records a change, if there has been a recent read.
    pub fn keep(&mut self, change: &CacheChange) {
        if self.ticks_left.load(Ordering::Relaxed) == 0 {
            self.since = change.revision;
            return;
        }

        self.changes.push_back((change.revision, (change.before.clone(), change.after.clone())));
        if self.changes.len() > MAX_RECENT_CHANGES
            && let Some((dropped, _)) = self.changes.pop_front()
        {
            self.since = dropped;
        }
    }

    /// Drops all changes after two calls without a read in between. `revision` is the current one.
    pub fn tick(&mut self, revision: i64) {
        let left = self.ticks_left.get_mut();
        *left = left.saturating_sub(1);
        if *left == 0 {
            self.restart(revision);
        }
    }
}
