//! Tests that a daemon can keep huge pages out of a large heap. The test needs the process's heap to itself.

use minipod_component_base::memory::{Allocator, avoid_huge_pages};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

#[test]
fn a_heap_that_outgrows_the_first_arena_can_avoid_huge_pages() {
    avoid_huge_pages();
    let blocks: Vec<Vec<u8>> = (0..40).map(|_| Vec::with_capacity(8 << 20)).collect();

    // `hg` marks a mapping that asks for huge pages; see proc_pid_smaps(5).
    let mappings = std::fs::read_to_string("/proc/self/smaps").expect("the mappings");
    let flags = mappings.lines().filter_map(|line| line.strip_prefix("VmFlags:"));
    assert!(flags.flat_map(str::split_whitespace).all(|flag| flag != "hg"));
    std::hint::black_box(blocks);
}
