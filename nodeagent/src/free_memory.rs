//! Returns the agent's freed memory to the kernel.
//!
//! Each thread has its own part of the heap. A block that another thread has freed stays there until the owner collects
//! it, and an idle owner never does. So each long-lived thread must release its own part.

use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering};

use minipod_component_base::memory::release_unused;

/// The number of calls of [`request_release`].
static REQUESTED: AtomicU32 = AtomicU32::new(0);

thread_local! {
    /// The value of [`REQUESTED`] at this thread's last release.
    static DONE: Cell<u32> = const { Cell::new(0) };
}

/// Releases the memory of this thread now, and that of the runtime's threads when they next become idle.
pub fn request_release() {
    REQUESTED.fetch_add(1, Ordering::Relaxed);
    release_if_requested();
}

/// The runtime calls this in each thread that becomes idle.
pub fn release_if_requested() {
    let requested = REQUESTED.load(Ordering::Relaxed);
    if DONE.replace(requested) != requested {
        release_unused();
    }
}
