//! Keeps the blocks of mimalloc that a thread has freed last, and gives them out first.
//!
//! Such a block is still in the processor's cache. mimalloc itself would choose a gap between old objects, which in a
//! large heap is not. With 100,000 pods, waiting for these gaps took a seventh of the API server's time.

use std::alloc::Layout;
use std::cell::Cell;
use std::ptr::null_mut;

use libmimalloc_sys::{mi_free, mi_malloc};

/// Sizes up to this limit are rounded up to a multiple of [`FINE_STEP`], and larger ones to one of [`COARSE_STEP`].
/// mimalloc's own steps are at least as large, so the rounding wastes no memory.
const FINE_LIMIT: usize = 1_024;
const FINE_STEP: usize = 8;
const COARSE_STEP: usize = 256;
/// Larger blocks are not kept.
const LIMIT: usize = 8_192;
const CLASSES: usize = FINE_LIMIT / FINE_STEP + (LIMIT - FINE_LIMIT) / COARSE_STEP + 1;
/// A thread keeps so many bytes of each class.
const KEPT_BYTES: usize = 32 << 10;

/// The blocks of one rounded size.
#[derive(Debug, Clone, Copy)]
pub(super) struct Class {
    index: usize,
    bytes: usize,
}

/// The free blocks of one class. Each block begins with the address of the next.
struct Stack {
    top: Cell<*mut u8>,
    bytes: Cell<usize>,
}

thread_local! {
    static STACKS: [Stack; CLASSES] = const { [const { Stack::empty() }; CLASSES] };
}

impl Class {
    /// `None` for blocks that are not kept.
    pub fn of(layout: Layout) -> Option<Class> {
        match layout.size() {
            _ if layout.align() > FINE_STEP => None,
            size @ 1..=FINE_LIMIT => {
                Some(Class { index: size.div_ceil(FINE_STEP), bytes: size.next_multiple_of(FINE_STEP) })
            }
            size @ 1..=LIMIT => {
                let index = FINE_LIMIT / FINE_STEP + (size - FINE_LIMIT).div_ceil(COARSE_STEP);
                Some(Class { index, bytes: size.next_multiple_of(COARSE_STEP) })
            }
            _ => None,
        }
    }

    /// A block of this class; null if there is no memory.
    pub fn take(self) -> *mut u8 {
        // `try_with` fails only while the thread ends.
        let kept = STACKS.try_with(|stacks| {
            let stack = &stacks[self.index];
            stack.pop().inspect(|_| stack.bytes.set(stack.bytes.get() - self.bytes))
        });
        // SAFETY: the function takes any size.
        kept.ok().flatten().unwrap_or_else(|| unsafe { mi_malloc(self.bytes).cast() })
    }

    /// Frees a block.
    ///
    /// # Safety
    /// The block must come from [`Class::take`] of the same class, and nobody may use it any more.
    pub unsafe fn give_back(self, block: *mut u8) {
        let is_kept = STACKS.try_with(|stacks| {
            let stack = &stacks[self.index];
            let has_room = stack.bytes.get() < KEPT_BYTES;
            if has_room {
                // SAFETY: each class has the size and the alignment of an address.
                unsafe { block.cast::<*mut u8>().write(stack.top.replace(block)) };
                stack.bytes.set(stack.bytes.get() + self.bytes);
            }
            has_room
        });
        if is_kept != Ok(true) {
            // SAFETY: the caller guarantees that the block is mimalloc's.
            unsafe { mi_free(block.cast()) };
        }
    }
}

impl Stack {
    const fn empty() -> Stack {
        Stack { top: Cell::new(null_mut()), bytes: Cell::new(0) }
    }

    fn pop(&self) -> Option<*mut u8> {
        let block = Some(self.top.get()).filter(|block| !block.is_null())?;
        // SAFETY: `give_back` has written this address, and nobody else has used the block since.
        self.top.set(unsafe { block.cast::<*mut u8>().read() });
        Some(block)
    }
}

impl Drop for Stack {
    fn drop(&mut self) {
        while let Some(block) = self.pop() {
            // SAFETY: the stack has only unused blocks of mimalloc.
            unsafe { mi_free(block.cast()) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn class(size: usize) -> Option<Class> {
        Class::of(Layout::from_size_align(size, 1).expect("a layout"))
    }

    #[test]
    fn each_size_fits_into_its_class_and_each_class_has_one_size() {
        let mut sizes = [None; CLASSES];
        for size in 1..=LIMIT {
            let Class { index, bytes } = class(size).expect("a class");
            assert!(bytes >= size.max(size_of::<usize>()), "{size}");
            assert_eq!(*sizes[index].get_or_insert(bytes), bytes, "{size}");
        }
        assert!(class(LIMIT + 1).is_none() && Class::of(Layout::new::<u128>()).is_none());
    }

    #[test]
    fn the_last_freed_blocks_come_first_and_only_few_are_kept() {
        let class = class(LIMIT).expect("a class");
        let blocks = [(); 2 * KEPT_BYTES / LIMIT].map(|()| class.take());
        // SAFETY: the blocks are of this class, and are not used.
        blocks.iter().for_each(|block| unsafe { class.give_back(*block) });
        assert_eq!(STACKS.with(|stacks| stacks[class.index].bytes.get()), KEPT_BYTES);
        let mut again = [(); KEPT_BYTES / LIMIT].map(|()| class.take());
        again.reverse();
        assert_eq!(again, blocks[..again.len()]);
    }
}
