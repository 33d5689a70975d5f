//! Chooses between two allocators. glibc's needs the least memory in a small process, but gets slow with millions of
//! small objects. So a process that has so many changes to mimalloc for them.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::Once;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use libmimalloc_sys::{mi_free, mi_is_in_heap_region, mi_malloc_aligned};

use super::thread_cache::Class;

/// The number of objects, such as pods and nodes, from which on mimalloc pays off. It costs about 3 MB.
const MANY_OBJECTS: usize = 2_000;
/// The number of objects from which on huge pages pay off. They make unused memory resident, but the processor finds an
/// object among hundreds of megabytes much faster.
const VERY_MANY_OBJECTS: usize = 25_000;

/// The largest block that comes from mimalloc, in bytes. Larger blocks come from glibc, which can grow them in place.
///
/// The limit never shrinks. A thread that gets a block of mimalloc from another one has synchronized with that thread,
/// so it sees a limit that covers the block.
static MIMALLOC_LIMIT_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Adapts [`Allocator`] to the number of objects that the process keeps. Call it whenever that number may have grown.
pub fn choose_allocator(objects: usize) {
    static MANY: Once = Once::new();
    static VERY_MANY: Once = Once::new();
    static HAD_HUGE_PAGES: AtomicBool = AtomicBool::new(false);
    if objects >= MANY_OBJECTS {
        MANY.call_once(|| {
            // mimalloc asks the kernel for huge pages from its first block on.
            HAD_HUGE_PAGES.store(allow_huge_pages(false), Relaxed);
            MIMALLOC_LIMIT_BYTES.store(4 << 10, Relaxed);
        });
    }
    if objects >= VERY_MANY_OBJECTS {
        VERY_MANY.call_once(|| {
            allow_huge_pages(HAD_HUGE_PAGES.load(Relaxed));
            // Now the buffers of connections get huge pages too.
            MIMALLOC_LIMIT_BYTES.store(64 << 10, Relaxed);
        });
    }
}

/// Allows or forbids transparent huge pages for this process. Returns whether they were allowed before.
fn allow_huge_pages(is_allowed: bool) -> bool {
    // SAFETY: both calls take only numbers. If the kernel refuses one, nothing changes.
    unsafe {
        let was_allowed = libc::prctl(libc::PR_GET_THP_DISABLE, 0_u64, 0_u64, 0_u64, 0_u64) == 0;
        if was_allowed != is_allowed {
            libc::prctl(libc::PR_SET_THP_DISABLE, u64::from(!is_allowed), 0_u64, 0_u64, 0_u64);
        }
        was_allowed
    }
}

/// The allocator of a program with an API server. It is glibc's until [`choose_allocator`] hears of many objects.
pub struct Allocator;

fn is_for_mimalloc(layout: Layout) -> bool {
    layout.size() <= MIMALLOC_LIMIT_BYTES.load(Relaxed)
}

// SAFETY: both allocators keep the trait's contract, and each block goes back to the one that made it.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller guarantees that the size is not zero.
        unsafe {
            if !is_for_mimalloc(layout) {
                return System.alloc(layout);
            }
            Class::of(layout).map_or_else(|| mi_malloc_aligned(layout.size(), layout.align()).cast(), Class::take)
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as in `alloc`. `dealloc` takes blocks of glibc in any size.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the block is in use, so mimalloc knows exactly whether it is one of its own. The layout is that of
        // the allocation, so it has the same class.
        unsafe {
            if !is_for_mimalloc(layout) || !mi_is_in_heap_region(block.cast()) {
                return System.dealloc(block, layout);
            }
            match Class::of(layout) {
                Some(class) => class.give_back(block),
                None => mi_free(block.cast()),
            }
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        if !is_for_mimalloc(layout) {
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
        choose_allocator(VERY_MANY_OBJECTS);
        for (size, is_small) in [(5_000, true), (100_000, false)] {
            early.resize(size, 7);
            early.shrink_to_fit();
            assert_eq!((is_of_mimalloc(&early), &early), (is_small, &vec![7; size]), "{size}");
        }
        std::thread::spawn(move || drop((early, freed_later))).join().expect("freed");
    }
}
