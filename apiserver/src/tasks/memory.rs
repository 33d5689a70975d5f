//! Periodically returns free memory to the operating system. Many small object updates fragment the heap, leaving more
//! than half of it unused but held by the allocator.

use std::{sync::Arc, time::Duration};

use minipod_apiserver_cache::Cache;
use minipod_component_base::memory;

/// The interval between runs. Cached objects that are in use must be decoded again after each run.
const GIVE_BACK_EVERY: Duration = Duration::from_secs(60);

/// Runs forever.
pub async fn run(cache: Arc<Cache>) {
    loop {
        tokio::time::sleep(GIVE_BACK_EVERY).await;
        let cache = Arc::clone(&cache);
        let give_back = move || {
            cache.drop_decoded();
            memory::request_release();
        };
        // This fails only while the process exits.
        let _ = tokio::task::spawn_blocking(give_back).await;
    }
}
