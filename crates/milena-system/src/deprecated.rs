//! Deprecated items that released programs may use.

use std::fs::File;

/// The former name of [`crate::tune_allocator`].
#[deprecated(note = "renamed to `tune_allocator`")]
pub fn fit_heaps(limit: usize) {
    crate::tune_allocator(limit);
}

/// The former name of [`crate::limit_malloc_arenas`].
#[deprecated(note = "renamed to `limit_malloc_arenas`")]
pub fn share_heaps() {
    crate::limit_malloc_arenas();
}

/// The former name of [`crate::sync_reports_write_errors`].
#[deprecated(note = "renamed to `sync_reports_write_errors`")]
pub fn syncs_tell_of_lost_writes(dir: &File) -> bool {
    crate::sync_reports_write_errors(dir)
}

/// Does nothing. The kernel reclaims the program's unused pages when it needs the memory.
#[deprecated(note = "has no effect")]
pub fn unmap_program_pages() {}
