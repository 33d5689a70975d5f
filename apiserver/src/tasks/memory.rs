//! Returns free memory to the operating system, and has growth refused when the memory budget is nearly used up.
//!
//! The datastore's quota counts stored bytes. What the server builds from them, such as indexes and the schemas of custom
//! kinds, shows only in its own memory usage.

use std::{sync::Arc, time::Duration};

use minipod_apiserver_cache::Cache;
use minipod_apiserver_storage::space::SpaceMonitor;
use minipod_component_base::{memory, memory_limit};
use tokio::time::{Instant, sleep};

use crate::serve::MemoryBudget;

/// Many small updates fragment the heap, leaving more than half of it unused. Cached objects that are in use must be
/// decoded again after each run.
const GIVE_BACK_EVERY: Duration = Duration::from_secs(60);
/// The same while memory is tight.
const TIGHT_GIVE_BACK_EVERY: Duration = Duration::from_secs(1);
/// How much the usage may grow in a second. It decides how soon the next check is due.
const GROWTH_BYTES_PER_S: u64 = 200 << 20;
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The budget counts as used up after this many checks in a row, so that one large request has no effect.
const EXHAUSTED_CHECKS: u32 = 3;

/// Runs forever.
pub async fn run(cache: Arc<Cache>, space: Arc<SpaceMonitor>, budget: MemoryBudget) {
    let used_bytes = || memory_limit::anonymous_bytes().unwrap_or(0);

    // The first listing has read all objects.
    if cache.wait_until_loaded().await.is_ok() && used_bytes() > budget.tight_bytes() {
        give_back(Arc::clone(&cache)).await;
    }

    let mut given_back = Instant::now();
    let mut exhausted_checks = 0_u32;

    loop {
        let free_bytes = budget.tight_bytes().saturating_sub(used_bytes());
        let interval = Duration::from_millis(free_bytes / (GROWTH_BYTES_PER_S / 1_000));
        sleep(interval.clamp(MIN_CHECK_INTERVAL, GIVE_BACK_EVERY)).await;

        let period = if used_bytes() > budget.tight_bytes() { TIGHT_GIVE_BACK_EVERY } else { GIVE_BACK_EVERY };
        if given_back.elapsed() >= period {
            give_back(Arc::clone(&cache)).await;
            given_back = Instant::now();
        }

        exhausted_checks = if used_bytes() > budget.exhausted_bytes() { exhausted_checks.saturating_add(1) } else { 0 };
        space.set_memory(budget.bytes, exhausted_checks >= EXHAUSTED_CHECKS);
    }
}

async fn give_back(cache: Arc<Cache>) {
    let give_back = move || {
        cache.drop_decoded();
        memory::request_release();
    };
    // This fails only while the process exits.
    let _ = tokio::task::spawn_blocking(give_back).await;
}
