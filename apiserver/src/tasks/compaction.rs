//! Makes the store drop old history. Several servers may do this, because a second compaction does no harm.

use std::time::Duration;

use minipod_apiserver_storage::Storage;

/// Compacts the store once in each interval `keep`, up to the revision that the store had in the previous round. So the
/// store keeps each change for at least `keep`.
pub async fn run(storage: Storage, keep: Duration) {
    let mut before = None;
    loop {
        match storage.revision().await {
            Ok(now) => {
                if let Some(revision) = before.replace(now)
                    && let Err(error) = storage.compact(revision).await
                {
                    tracing::warn!(%error, "the store's past is not compacted");
                }
            }
            Err(error) => tracing::debug!(%error, "the store's past is not compacted"),
        }
        tokio::time::sleep(keep).await;
    }
}
