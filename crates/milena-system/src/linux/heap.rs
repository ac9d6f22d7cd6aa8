//! The C library's allocator, except that a vast block costs nothing until it is written to.
//!
//! Decoders of answers reserve room for as many elements as the answer announces. Where Linux refuses that, Rust aborts the
//! process, and one malformed answer of a mirror's source would end every broker. Here the decoder gets its addresses, misses the
//! first element, and fails.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    ptr,
};

/// Less than any machine has.
const VAST_BYTES: usize = 256 << 20;
/// Every mapping begins at a multiple of it.
const SMALLEST_PAGE: usize = 4096;

/// The allocator of the broker's program.
pub struct Heap;

fn is_vast(size: usize, align: usize) -> bool {
    size >= VAST_BYTES && align <= SMALLEST_PAGE
}

// An allocator cannot be written otherwise.
#[allow(unsafe_code)]
// SAFETY: a block goes back to where it came from, for its layout alone says where that is; mappings are aligned and zeroed.
unsafe impl GlobalAlloc for Heap {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if !is_vast(layout.size(), layout.align()) {
            // SAFETY: the caller's promise.
            return unsafe { System.alloc(layout) };
        }
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
        // SAFETY: a new mapping, at a place that the kernel chooses.
        let block = unsafe {
            libc::mmap(ptr::null_mut(), layout.size(), libc::PROT_READ | libc::PROT_WRITE, flags, -1, 0)
        };
        if block == libc::MAP_FAILED { ptr::null_mut() } else { block.cast() }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promise.
        unsafe {
            if is_vast(layout.size(), layout.align()) {
                self.alloc(layout)
            } else {
                System.alloc_zeroed(layout)
            }
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: `alloc` made the block with this layout.
        unsafe {
            match is_vast(layout.size(), layout.align()) {
                true => _ = libc::munmap(block.cast(), layout.size()),
                false => System.dealloc(block, layout),
            }
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller promises a block of this layout, and that the new size makes a layout, too.
        unsafe {
            if !is_vast(layout.size().max(new_size), layout.align()) {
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
    fn a_block_keeps_its_bytes_on_the_way_to_a_terabyte_and_back() {
        let mut bytes = b"kept".to_vec();
        bytes.try_reserve_exact(1 << 40).unwrap();
        bytes.push(b'!');
        bytes.shrink_to_fit();
        assert_eq!(bytes, b"kept!");
    }
}
