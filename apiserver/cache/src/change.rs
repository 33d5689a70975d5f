//! A change to one object in the API server's watch cache, and the versions of it that watchers receive.

use std::sync::{Arc, OnceLock};

use crate::entry::CachedObject;

/// A change to one object.
#[derive(Debug)]
pub struct CacheChange {
    /// The revision of the change.
    pub revision: i64,
    /// The state before; `None` for a new object.
    pub before: Option<Arc<CachedObject>>,
    /// The state after; `None` for a deleted object.
    pub after: Option<Arc<CachedObject>>,
    /// `after`, or `before` for a deleted object.
    last: Arc<CachedObject>,
    /// See [`CacheChange::departed`]. All watchers share it.
    departed: OnceLock<Arc<CachedObject>>,
    /// See [`CacheChange::last_undecoded`]. All watchers share it.
    last_undecoded: OnceLock<Arc<CachedObject>>,
}

impl CacheChange {
    /// A creation or an update.
    pub(crate) fn write(revision: i64, before: Option<Arc<CachedObject>>, after: Arc<CachedObject>) -> CacheChange {
        CacheChange::new(revision, before, Some(Arc::clone(&after)), after)
    }

    /// A deletion.
    pub(crate) fn deletion(revision: i64, before: Arc<CachedObject>) -> CacheChange {
        let last = Arc::clone(&before);
        CacheChange::new(revision, Some(before), None, last)
    }

    fn new(
        revision: i64,
        before: Option<Arc<CachedObject>>,
        after: Option<Arc<CachedObject>>,
        last: Arc<CachedObject>,
    ) -> CacheChange {
        CacheChange { revision, before, after, last, departed: OnceLock::new(), last_undecoded: OnceLock::new() }
    }

    /// If a write replaces an object by one with the same name and another uid, splits the change into a deletion and a
    /// creation. This happens when a pod is recreated elsewhere after a node failure.
    pub(crate) fn per_object(mut self) -> impl Iterator<Item = CacheChange> {
        let replaced = self.before.take_if(|old| old.summary.uid != self.last.summary.uid);
        let deletion = replaced.map(|old| CacheChange::deletion(self.revision, old));
        deletion.into_iter().chain([self])
    }

    /// The newest state of the object: the one after the change, or the one before a deletion.
    pub fn last(&self) -> &Arc<CachedObject> {
        &self.last
    }

    /// A copy of [`CacheChange::last`] that holds only the encoded bytes.
    pub(crate) fn last_undecoded(&self) -> &Arc<CachedObject> {
        self.last_undecoded.get_or_init(|| Arc::new(self.last.undecoded()))
    }

    /// The object of a DELETED event: the state before the change, with the revision of the change. As in Kubernetes,
    /// an object that leaves a watch's selector is shown in the last state that matched.
    pub(crate) fn departed(&self) -> Option<&Arc<CachedObject>> {
        let before = self.before.as_ref()?;
        Some(self.departed.get_or_init(|| Arc::new(before.at_revision(self.revision))))
    }
}
