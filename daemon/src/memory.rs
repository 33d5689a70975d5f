//! The allocators. glibc's needs the least memory in a small process, but keeps much unused memory by default, and gets
//! slow with millions of small objects. So a process that has so many changes to mimalloc for them.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use libmimalloc_sys::{mi_free, mi_is_in_heap_region, mi_malloc_aligned};

/// The largest block that comes from mimalloc. Larger ones stay with glibc, which can grow them in place.
const SMALL_BYTES: usize = 4_096;

/// Whether small blocks come from mimalloc. It is never cleared. A thread that gets a block of mimalloc from another
/// one has synchronized with that thread, so it sees the flag too.
static HAS_MANY_OBJECTS: AtomicBool = AtomicBool::new(false);

/// The number of objects, such as pods and nodes, from which on mimalloc pays off.
const MANY_OBJECTS: usize = 2_000;

/// If the process has many objects, makes [`Allocator`] take small blocks from mimalloc from now on. That costs about
/// 3 MB.
pub fn choose_allocator(objects: usize) {
    // Every allocation reads the flag, so needless writes would slow all threads.
    if objects >= MANY_OBJECTS && !HAS_MANY_OBJECTS.load(Relaxed) {
        HAS_MANY_OBJECTS.store(true, Relaxed);
    }
}

/// The allocator of a program with an API server. It is glibc's until [`choose_allocator`] hears of many objects.
pub struct Allocator;

fn is_for_mimalloc(bytes: usize) -> bool {
    bytes <= SMALL_BYTES && HAS_MANY_OBJECTS.load(Relaxed)
}

// SAFETY: both allocators keep the trait's contract, and each block goes back to the one that made it.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller guarantees that the size is not zero.
        unsafe {
            if is_for_mimalloc(layout.size()) {
                mi_malloc_aligned(layout.size(), layout.align()).cast()
            } else {
                System.alloc(layout)
            }
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as in `alloc`. `dealloc` takes blocks of glibc in any size.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the block is in use, so mimalloc knows exactly whether it is one of its own.
        unsafe {
            if is_for_mimalloc(layout.size()) && mi_is_in_heap_region(block.cast()) {
                mi_free(block.cast())
            } else {
                System.dealloc(block, layout)
            }
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        if !is_for_mimalloc(layout.size()) {
            // SAFETY: the block is glibc's, and the caller guarantees the rest.
            return unsafe { System.realloc(block, layout, new_size) };
        }
        // SAFETY: the caller guarantees that the new size is valid for the alignment. Both blocks have the copied
        // bytes.
        unsafe {
            let new = self.alloc(Layout::from_size_align_unchecked(new_size, layout.align()));
            if !new.is_null() {
                new.copy_from_nonoverlapping(block, layout.size().min(new_size));
                self.dealloc(block, layout);
            }
            new
        }
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    fn is_of_mimalloc(block: &[u8]) -> bool {
        // SAFETY: the function takes any pointer.
        unsafe { mi_is_in_heap_region(block.as_ptr().cast()) }
    }

    #[test]
    fn blocks_of_both_allocators_grow_shrink_and_are_freed() {
        let (mut early, freed_later) = (vec![7_u8; 100], vec![1_u8; 100]);
        assert!(!is_of_mimalloc(&early));
        choose_allocator(MANY_OBJECTS);
        for (size, is_small) in [(500, true), (5_000, false), (50, false), (60, true)] {
            early.resize(size, 7);
            early.shrink_to_fit();
            assert_eq!((is_of_mimalloc(&early), &early), (is_small, &vec![7; size]), "{size}");
        }
        std::thread::spawn(move || drop((early, freed_later))).join().expect("freed");
    }
}
