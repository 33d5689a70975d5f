//! Keeps the memory of a daemon small, and its allocations fast.
//!
//! [`Allocator`] chooses between two allocators. The functions here give unused memory back to the kernel.

mod allocator;
mod thread_cache;

pub use allocator::{Allocator, choose_allocator};

/// Returns glibc's free memory to the kernel; see malloc_trim(3). Meanwhile other threads may have to wait when they
/// allocate memory: some milliseconds for each hundred megabytes.
pub fn release_unused() {
    // SAFETY: takes no pointer, and may be called by any thread at any time.
    unsafe { libc::malloc_trim(0) };
}

/// Unmaps the pages of this program's code. The kernel maps those again that the program still uses, from its page
/// cache. Call this once after the start: most of the code that has run until then never runs again.
pub fn release_code() {
    // The linker defines both symbols. Between them are only code and constants, which nothing writes to.
    unsafe extern "C" {
        static __executable_start: u8;
        static etext: u8;
    }
    /// A multiple of every size of pages, so that the range ends before the page with the first variables.
    const ALIGNMENT: usize = 64 << 10;
    let (start, end) = (&raw const __executable_start, &raw const etext);
    let length = end.addr().saturating_sub(start.addr()) / ALIGNMENT * ALIGNMENT;
    // SAFETY: the range is a read-only mapping of the program's file, so it has the same bytes afterwards.
    unsafe { libc::madvise(start.cast_mut().cast(), length, libc::MADV_DONTNEED) };
}

/// Calls [`release_code`] when a daemon has normally finished its start.
pub async fn release_code_after_start() {
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    release_code();
}

/// Limits glibc's allocator to two arenas. The default is eight for each processor, and in a process with many
/// short-lived threads their half-used memory adds up. Call this before the process starts its first thread.
pub fn limit_arenas() {
    // SAFETY: takes only numbers; if the allocator refuses, nothing changes.
    unsafe { libc::mallopt(libc::M_ARENA_MAX, 2) };
}
