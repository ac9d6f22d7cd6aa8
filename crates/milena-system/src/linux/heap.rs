//! A global allocator that wraps the system allocator, but maps huge blocks without reserving memory for
//! them.
//!
//! Response decoders allocate for as many elements as a response declares. If Linux rejects that allocation,
//! Rust aborts the process, so one malformed response from a mirror's source could crash every broker. With
//! this allocator, the decoder gets only address space, finds that the elements are missing, and returns an
//! error.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    ptr,
};

/// Minimum size in bytes of an allocation that is mapped with `MAP_NORESERVE`. Linux does not reject a
/// smaller allocation as too large, because any machine has more memory than this.
const HUGE_BYTES: usize = 256 << 20;
/// The smallest page size in bytes. Every mapping is aligned to it.
const SMALLEST_PAGE: usize = 4096;

/// The broker's global allocator.
pub struct Heap;

fn is_huge(size: usize, align: usize) -> bool {
    size >= HUGE_BYTES && align <= SMALLEST_PAGE
}

// Implementing an allocator requires `unsafe`.
#[allow(unsafe_code)]
// SAFETY: the layout alone determines whether a block is mapped or comes from `System`, so each block is
// freed the way it was allocated. Mappings are page-aligned and zeroed.
unsafe impl GlobalAlloc for Heap {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if !is_huge(layout.size(), layout.align()) {
            // SAFETY: the caller upholds the contract of `alloc`.
            return unsafe { System.alloc(layout) };
        }
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
        // SAFETY: this creates a new anonymous mapping at an address that the kernel chooses.
        let block = unsafe {
            libc::mmap(ptr::null_mut(), layout.size(), libc::PROT_READ | libc::PROT_WRITE, flags, -1, 0)
        };
        if block == libc::MAP_FAILED { ptr::null_mut() } else { block.cast() }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `alloc_zeroed`.
        unsafe {
            if is_huge(layout.size(), layout.align()) {
                self.alloc(layout)
            } else {
                System.alloc_zeroed(layout)
            }
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: `alloc` allocated the block with this layout.
        unsafe {
            match is_huge(layout.size(), layout.align()) {
                true => _ = libc::munmap(block.cast(), layout.size()),
                false => System.dealloc(block, layout),
            }
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that the block has this layout, and that `new_size` forms a valid
        // layout.
        unsafe {
            if !is_huge(layout.size().max(new_size), layout.align()) {
                return System.realloc(block, layout, new_size);
            }
            let new = self.alloc(Layout::from_size_align_unchecked(new_size, layout.align()));
            if !new.is_null() {
                ptr::copy_nonoverlapping(block, new, layout.size().min(new_size));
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
    static HEAP: Heap = Heap;

    #[test]
    fn realloc_to_a_terabyte_and_back_preserves_contents() {
        let mut bytes = b"kept".to_vec();
        bytes.try_reserve_exact(1 << 40).unwrap();
        bytes.push(b'!');
        bytes.shrink_to_fit();
        assert_eq!(bytes, b"kept!");
    }
}
