//! The reflector keeps the API server's watch cache up to date: it lists the datastore once, and then watches it.
//!
//! A *locked* Secret is one that this server cannot decrypt. Only a full list updates the set of locked Secrets, so the
//! reflector relists when such a Secret changes, or when a key arrives that may decrypt it.

use std::{
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_apiserver_storage::{PREFIX, Storage, StoreError, keys, timelines::Continuity};
use minipod_component_base::{backoff::Backoff, shutdown::Shutdown};

use crate::{Cache, listing::ListDecoder};

/// At startup, the server lists the datastore as of up to this many revisions ago, and replays the later changes as
/// events. That fills the history, so clients can resume the watches that they had before the restart.
const LOOK_BACK: i64 = 8_192;
/// Limits the replay to this many changed keys. One revision in a busy cluster contains hundreds of changes, and the
/// history cannot hold many more.
const LOOK_BACK_KEYS: usize = 8_192;

/// How often watchers get a bookmark, an event that only reports the current revision.
const BOOKMARK: Duration = Duration::from_secs(10);

/// A client's watch is paused after one to two of these intervals without a read, see [`Cache::pause_stalled_watches`].
const STALL_CHECK: Duration = Duration::from_secs(2);

/// Failures are not logged for this long, because a datastore that is starting has no leader yet.
const QUIET_START: Duration = Duration::from_secs(1);

/// Makes the datastore fit to be served, as the migration does. It must be cancel safe.
pub type PrepareStore = Box<dyn Fn() -> Pin<Box<dyn Future<Output = Result<(), StoreError>> + Send>> + Send + Sync>;

/// Keeps the cache in sync with the datastore until shutdown.
pub async fn sync_with_store(cache: Arc<Cache>, storage: Storage, shutdown: Shutdown) {
    sync_with_prepared_store(cache, storage, Box::new(|| Box::pin(async { Ok(()) })), shutdown).await;
}

/// Like [`sync_with_store`]. Calls `prepare` whenever the cache may be about to show data that it has not seen: at
/// startup, after a loss of contact, and when a key for locked Secrets has arrived.
pub async fn sync_with_prepared_store(cache: Arc<Cache>, storage: Storage, prepare: PrepareStore, shutdown: Shutdown) {
    let bookmarks = async {
        let mut tick = tokio::time::interval(BOOKMARK);
        loop {
            tick.tick().await;
            cache.bookmark();
        }
    };

    // `run` is cancel safe, because every cache update happens under the cache's lock.
    tokio::select! {
        () = run(&cache, &storage, &prepare) => {}
        () = bookmarks => {}
        () = pause_stalled_watches(&cache) => {}
        () = shutdown.requested() => {}
    }
}

async fn pause_stalled_watches(cache: &Cache) {
    loop {
        let revision = cache.revision();
        if !cache.pause_stalled_watches() {
            cache.wait_past_revision(revision).await;
        }
        tokio::time::sleep(STALL_CHECK).await;
    }
}

async fn run(cache: &Cache, storage: &Storage, prepare: &PrepareStore) {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
    let mut needs_list = true;
    let mut was_out_of_contact = true;
    let mut keys = storage.keys().subscribe();
    let started = Instant::now();
    let mut logged = String::new();
    loop {
        let done = if was_out_of_contact {
            match resume_contact(cache, storage, prepare).await {
                Ok(is_cache_valid) => {
                    was_out_of_contact = false;
                    needs_list |= !is_cache_valid;
                    continue;
                }
                Err(error) => Err(error),
            }
        } else if needs_list {
            keys.mark_unchanged();
            list(cache, storage, prepare).await
        } else {
            // Cancelling `watch` is safe, because the list that follows replaces the whole cache.
            tokio::select! {
                ended = watch(cache, storage, &mut backoff) => ended,
                _ = keys.changed(), if !cache.locked().is_empty() => Ok(()),
            }
        };

        match done {
            // Lists and watches alternate: a watch returns `Ok` only if it needs a relist.
            Ok(()) => {
                needs_list = !needs_list;
                backoff.reset();
            }
            Err(StoreError::Compacted { .. }) => {
                tracing::warn!(
                    revision = cache.revision(),
                    "the datastore has compacted what was not seen yet: listing again"
                );
                needs_list = true;
            }
            Err(error) => {
                // Before the first list, all other tasks wait, so only this one can say what is wrong.
                let reason = error.to_string();
                let holds_up_start = cache.revision() == 0 && started.elapsed() > QUIET_START && reason != logged;
                if cache.unhealthy_reason().is_none() || holds_up_start {
                    tracing::warn!(%error, "the datastore's changes cannot be followed; trying again");
                    logged.clone_from(&reason);
                }

                cache.set_sync_error(Some(reason));
                was_out_of_contact = true;
                tokio::time::sleep(backoff.next_wait()).await;
            }
        }
    }
}

/// Begins a new timeline, because the datastore may have been exchanged while this server did not watch it. Returns
/// whether the datastore still has everything that is in the cache.
async fn resume_contact(cache: &Cache, storage: &Storage, prepare: &PrepareStore) -> Result<bool, StoreError> {
    prepare().await?;
    storage.cluster().await?;
    storage.level().await?;
    let history = storage.history().await?;
    storage.begin_timeline(&history).await;

    Ok(cache.position().is_none_or(|cached| history.continuity(&cached) == Continuity::Continues))
}

async fn list(cache: &Cache, storage: &Storage, prepare: &PrepareStore) -> Result<(), StoreError> {
    if !cache.locked().is_empty() {
        prepare().await?;
    }

    // Fails if the datastore belongs to a different cluster than before. An empty datastore would empty the cache, and
    // every node agent would stop its pods.
    storage.cluster().await?;
    let now = storage.revision().await?;
    storage.level().await?;

    // Only the first list reads an old revision. A later list follows a gap in the changes, which an older revision
    // would not close.
    let is_first = cache.read().revision == 0;
    let start = if is_first {
        let wanted = first_revision(now, storage.last_writes(PREFIX).await?);
        oldest_readable(wanted, now, |revision| is_readable(storage, revision)).await?
    } else {
        now
    };

    cache.write().replayed_until = now;
    match list_at(cache, storage, start).await {
        Err(StoreError::Compacted { .. }) => list_at(cache, storage, now).await,
        done => done,
    }
}

async fn list_at(cache: &Cache, storage: &Storage, revision: i64) -> Result<(), StoreError> {
    let mut listing = ListDecoder::new(cache.read().limits);
    storage.list_for_watch(PREFIX, revision, |page| listing.add(page)).await?;
    let ended = || StoreError::Unavailable { operation: "list", detail: "this server is going down".to_owned() };
    let listed = listing.finish().await.ok_or_else(ended)?;
    tracing::info!(items = listed.records.len(), revision, "the datastore is listed");
    cache.replace(listed, revision);
    Ok(())
}

/// The revision for the initial list. `last_writes` holds each key's modification revision.
fn first_revision(now: i64, mut last_writes: Vec<i64>) -> i64 {
    let older = last_writes.len().checked_sub(LOOK_BACK_KEYS + 1);
    let newest_left_out = older.map_or(1, |position| *last_writes.select_nth_unstable(position).1);
    newest_left_out.max(now - LOOK_BACK).min(now)
}

/// The first revision of `wanted..=now` that has not been compacted. The etcd protocol has no request for it, so this
/// is a binary search. In a cluster that is older than `--keep-history`, it is rarely `wanted`.
async fn oldest_readable<Check: Future<Output = Result<bool, StoreError>>>(
    wanted: i64,
    now: i64,
    is_readable: impl Fn(i64) -> Check,
) -> Result<i64, StoreError> {
    let mut lowest = wanted;
    let mut highest = now;
    while lowest < highest {
        let middle = lowest + (highest - lowest) / 2;
        if is_readable(middle).await? {
            highest = middle;
        } else {
            lowest = middle + 1;
        }
    }

    Ok(lowest)
}

async fn is_readable(storage: &Storage, revision: i64) -> Result<bool, StoreError> {
    // An empty end selects a single key. It need not exist.
    match storage.page(PREFIX, "", 1, revision).await {
        Ok(_) => Ok(true),
        Err(StoreError::Compacted { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Applies the datastore's changes to the cache. Returns `Ok` when a change affects a locked Secret and requires a
/// relist.
async fn watch(cache: &Cache, storage: &Storage, backoff: &mut Backoff) -> Result<(), StoreError> {
    storage.cluster().await?;
    let locked = cache.locked();
    let now = storage.revision().await?;
    cache.write().replayed_until = now;
    let next = cache.read().revision + 1;
    let mut store_watch = storage.watch_from(next).await?;

    loop {
        // A starting server is not ready until it has replayed the recent history.
        if cache.unhealthy_reason().is_some() && cache.revision() > 0 {
            // An idle watch sends nothing, so only a read can confirm that the datastore has recovered.
            storage.revision().await?;
            cache.set_sync_error(None);
            tracing::info!(revision = cache.revision(), "the datastore's changes are followed");
        }

        let batch = store_watch.next().await?;
        backoff.reset();
        if batch.events.iter().any(|event| event.key == keys::LEVEL.as_bytes()) {
            storage.level().await?;
        }
        if batch.events.iter().any(|event| locked.is_changed_by(event)) {
            return Ok(());
        }
        cache.apply(batch.events, batch.revision);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_list_looks_back_by_revisions_and_by_keys() {
        assert_eq!(first_revision(9, vec![3, 9]), 1);
        assert_eq!(first_revision(20_000, vec![3, 19_999]), 20_000 - LOOK_BACK);
        let thousand_a_revision = (1..=100).flat_map(|revision| [revision; 1_000]).collect();
        assert_eq!(first_revision(100, thousand_a_revision), 92);
        assert_eq!(first_revision(5, vec![6; 10_000]), 5, "the keys were written after `now` was read");
    }

    #[tokio::test]
    async fn the_first_list_looks_back_to_the_last_compaction_at_most() {
        for compacted in 0..=25 {
            let is_readable = |revision| std::future::ready(Ok(revision >= compacted));
            let found = oldest_readable(5, 20, is_readable).await.expect("a revision");
            assert_eq!(found, compacted.clamp(5, 20), "compacted at {compacted}");
        }
    }
}
