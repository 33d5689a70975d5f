//! The allocator of minipod's daemons: mimalloc. With 100,000 pods, glibc's allocator takes 40 % of the API server's
//! time.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::ptr::null_mut;
use std::sync::Once;
use std::sync::atomic::{AtomicU32, Ordering};

use libmimalloc_sys::{mi_collect, mi_free, mi_malloc, mi_malloc_aligned, mi_realloc_aligned, mi_zalloc_aligned};

/// The size of the heap's first arena, which has no huge pages. Huge pages make a large heap faster, but each one keeps
/// 2 MiB resident. mimalloc uses whole multiples of 32 MiB; the last MiB lets it align the start.
const FIRST_ARENA_BYTES: usize = (128 + 1) << 20;

/// Every block of mimalloc has this alignment. Asking for it explicitly often yields a block of the next larger size.
const NATURAL_ALIGNMENT: usize = size_of::<usize>();

/// The number of calls of [`request_release`].
static REQUESTED_RELEASES: AtomicU32 = AtomicU32::new(0);

thread_local! {
    /// The value of [`REQUESTED_RELEASES`] at this thread's last release.
    static DONE_RELEASES: Cell<u32> = const { Cell::new(0) };
}

/// The global allocator of each daemon.
pub struct Allocator;

/// Returns freed memory to the kernel now. mimalloc alone does so only while the process allocates.
pub fn release_unused() {
    // SAFETY: takes no pointer, and may be called by any thread at any time.
    unsafe { mi_collect(true) };
}

/// Releases the unused memory of this thread now, and that of other threads when they call [`release_if_requested`].
///
/// Each thread has its own part of the heap. A block that another thread has freed stays there until the owner collects
/// it, and an idle owner never does.
pub fn request_release() {
    REQUESTED_RELEASES.fetch_add(1, Ordering::Relaxed);
    release_if_requested();
}

/// Each long-lived thread calls this before it becomes idle.
pub fn release_if_requested() {
    let requested = REQUESTED_RELEASES.load(Ordering::Relaxed);
    if DONE_RELEASES.replace(requested) != requested {
        release_unused();
    }
}

// SAFETY: mimalloc returns null or a block of the requested size and alignment, and any thread may free it.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        prepare();
        // SAFETY: takes only numbers; the alignment of a layout is a power of two.
        unsafe {
            if layout.align() <= NATURAL_ALIGNMENT {
                mi_malloc(layout.size()).cast()
            } else {
                mi_malloc_aligned(layout.size(), layout.align()).cast()
            }
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        prepare();
        // SAFETY: as in `alloc`.
        unsafe { mi_zalloc_aligned(layout.size(), layout.align()).cast() }
    }

    unsafe fn dealloc(&self, block: *mut u8, _: Layout) {
        // SAFETY: the caller guarantees that the block comes from this allocator and is no longer used.
        unsafe { mi_free(block.cast()) };
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that the block comes from this allocator.
        unsafe { mi_realloc_aligned(block.cast(), new_size, layout.align()).cast() }
    }
}

/// Rust's runtime allocates before `main`, so the first allocation has to create the first arena.
#[inline]
fn prepare() {
    static FIRST_ARENA: Once = Once::new();
    FIRST_ARENA.call_once(|| add_arena(FIRST_ARENA_BYTES));
}

/// Keeps huge pages out of another GiB of the heap, for a daemon whose memory matters more than its speed. A dozen
/// threads can use up the first arena's addresses with a heap of 10 MB.
pub fn avoid_huge_pages() {
    prepare();
    add_arena((1024 + 1) << 20);
}

/// Gives mimalloc memory without huge pages; mimalloc requests huge pages in the arenas that it maps itself. Its own
/// option to disable huge pages is unsuitable: child processes, and so all pods, would inherit the setting.
fn add_arena(bytes: usize) {
    // From mimalloc.h; libmimalloc-sys does not declare this function.
    unsafe extern "C" {
        fn mi_manage_os_memory(
            start: *mut c_void,
            size: usize,
            is_committed: bool,
            is_pinned: bool,
            is_zero: bool,
            numa_node: c_int,
        ) -> bool;
    }

    let access = libc::PROT_READ | libc::PROT_WRITE;
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;

    // SAFETY: the mapping is new, filled with zeros and never unmapped, and only mimalloc gets its address. If a call
    // fails, mimalloc maps its memory itself.
    unsafe {
        let start = libc::mmap(null_mut(), bytes, access, flags, -1, 0);
        if start != libc::MAP_FAILED {
            libc::madvise(start, bytes, libc::MADV_NOHUGEPAGE);
            mi_manage_os_memory(start, bytes, true, false, true, -1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    /// Reads a field of the mapping that contains an address; see proc_pid_smaps(5).
    fn mapping_field(address: usize, field: &str) -> String {
        let has_address = |line: &str| {
            let (start, end) = line.split(' ').next()?.split_once('-')?;
            let range = usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?;
            Some(range.contains(&address))
        };
        let mappings = std::fs::read_to_string("/proc/self/smaps").expect("the mappings");
        let mut lines = mappings.lines().skip_while(|line| has_address(line) != Some(true));
        lines.find_map(|line| line.strip_prefix(field)).expect("the field").trim().to_owned()
    }

    #[test]
    fn a_small_heap_has_no_huge_pages() {
        let block = vec![7_u8; 4 << 20];
        assert_eq!(mapping_field(block.as_ptr().addr(), "AnonHugePages:"), "0 kB");
    }

    #[test]
    fn freed_memory_goes_back_to_the_kernel() {
        let block = std::hint::black_box(vec![7_u8; 48 << 20]);
        let address = block.as_ptr().addr();
        let resident_kb = || mapping_field(address, "Rss:").trim_end_matches(" kB").parse::<u64>().expect("a number");
        let before = resident_kb();
        drop(block);
        release_unused();
        assert!(resident_kb() + (24 << 10) < before, "{before} kB before, {} kB now", resident_kb());
    }

    #[test]
    fn blocks_of_one_size_lie_side_by_side() {
        let blocks: Vec<_> = (0..100).map(|_| Vec::<u64>::with_capacity(160)).collect();
        let distances = blocks.windows(2).map(|pair| pair[0].as_ptr().addr().abs_diff(pair[1].as_ptr().addr()));

        assert_eq!(distances.min(), Some(160 * size_of::<u64>()));
    }

    #[test]
    fn a_block_keeps_its_bytes_and_its_alignment_when_it_grows_and_shrinks() {
        #[derive(Clone, PartialEq, Debug)]
        #[repr(align(256))]
        struct Aligned(u8);
        let mut block = Vec::new();
        for length in [1, 500, 5_000, 3] {
            block.resize(length, Aligned(7));
            block.shrink_to_fit();
            assert_eq!(block.as_ptr().addr() % 256, 0);
            assert_eq!(block, vec![Aligned(7); length]);
        }

        std::thread::spawn(move || drop(block)).join().expect("another thread frees it");
    }
}
