//! Gives unused memory back to the operating system. Many small changes of objects leave more than half of the heap
//! unused, in pieces that the allocator keeps.

use std::time::Duration;

use minipod_daemon::memory;

/// Interval between two calls. A call takes milliseconds, in which other threads may wait for memory.
const GIVE_BACK_EVERY: Duration = Duration::from_secs(60);

/// The time after which a server has normally finished its start.
const START: Duration = Duration::from_secs(2);

/// Gives memory back again and again.
pub async fn run() {
    tokio::time::sleep(START).await;
    memory::release_code();
    loop {
        tokio::time::sleep(GIVE_BACK_EVERY).await;
        // This fails only at the end of the process.
        let _ = tokio::task::spawn_blocking(memory::release_unused).await;
    }
}
