//! Incrementally maintains the [`StorageIndex`] of the objects in the cache.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use minipod_apiserver_cache::{Cache, ChangeListener, entry::CachedObject};
use minipod_proto::{Kind, references::Reference};
use minipod_volume_binding::StorageIndex;

use super::Registry;

/// The index, and the listener that collects the changes not yet applied to it.
pub(super) struct FollowedIndex {
    index: Mutex<StorageIndex>,
    change_listener: Arc<ChangeListener>,
}

impl FollowedIndex {
    pub(super) fn new(cache: &Cache) -> FollowedIndex {
        FollowedIndex {
            index: Mutex::default(),
            change_listener: cache.follow(|kind, _| StorageIndex::KINDS.contains(&kind)),
        }
    }
}

impl Registry {
    /// Locks the index. It has all changes that the cache has shown before this call.
    pub fn storage_index(&self) -> MutexGuard<'_, StorageIndex> {
        let mut index = self.storage_index.index.lock().unwrap_or_else(PoisonError::into_inner);
        let changes = self.storage_index.change_listener.take().unwrap_or_else(|| {
            *index = StorageIndex::default();
            let all = StorageIndex::KINDS.into_iter().flat_map(|kind| self.cache.all(kind));
            all.map(|entry| (None, Some(entry))).collect()
        });

        for (before, after) in changes {
            // Most changes are routine pod status reports, and the index must not decode those.
            if before.is_some() && after.as_ref().is_some_and(|entry| entry.is_routine) {
                continue;
            }
            let [old, new] = [&before, &after]
                .map(|state| state.as_ref().filter(|entry| concerns_storage(entry)).map(|entry| entry.object.peek()));
            index.change(old.as_deref(), new.as_deref());
        }

        index
    }

    /// Applies the changes as they come, so that they do not pile up while nobody reads the index. Runs forever.
    pub async fn keep_storage_index(self: Arc<Self>) {
        loop {
            self.storage_index.change_listener.changed().await;
            drop(self.storage_index());
        }
    }
}

/// False for a pod that is not bound or has no PersistentVolumeClaim (PVC). The check decodes nothing.
pub fn concerns_storage(entry: &CachedObject) -> bool {
    entry.object.stored_kind() != Kind::Pod
        || entry.summary.references.iter().any(|reference| matches!(reference, Reference::Claim(_)))
}
