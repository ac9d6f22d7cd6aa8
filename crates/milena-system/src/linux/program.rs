//! The pages of this program's own file.

use std::{ffi::c_void, ops::Range, slice};

/// Unmaps the program's code and constants; what is needed again comes back from the page cache. Linux maps 16 pages for each
/// one that is touched, so a start leaves half of the program in the process's memory, most of which never runs again.
// No safe crate has these calls.
#[allow(unsafe_code)]
pub fn unmap_program_pages() {
    let page = page_size();
    for part in read_only_parts() {
        // Whole pages alone: the ones at both ends may hold data that was written.
        let (start, end) = (part.start.next_multiple_of(page), part.end - part.end % page);
        // SAFETY: nothing has written to these pages, so the file has what they had.
        unsafe { libc::madvise(start as *mut c_void, end.saturating_sub(start), libc::MADV_DONTNEED) };
    }
}

#[allow(unsafe_code)]
fn page_size() -> usize {
    // SAFETY: it reads a number.
    usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(64 << 10)
}

/// The addresses of the program's segments that cannot be written to.
#[allow(unsafe_code)]
fn read_only_parts() -> Vec<Range<usize>> {
    unsafe extern "C" fn collect(object: *mut libc::dl_phdr_info, _: usize, parts: *mut c_void) -> i32 {
        // SAFETY: the C library describes a loaded object, and hands on the list that it was given below.
        let (object, parts) = unsafe { (&*object, &mut *parts.cast::<Vec<Range<usize>>>()) };
        // SAFETY: the object has so many headers there.
        let headers = unsafe { slice::from_raw_parts(object.dlpi_phdr, object.dlpi_phnum.into()) };
        let read_only =
            headers.iter().filter(|it| it.p_type == libc::PT_LOAD && it.p_flags & libc::PF_W == 0);
        parts.extend(read_only.filter_map(|header| {
            let start = usize::try_from(object.dlpi_addr.checked_add(header.p_vaddr)?).ok()?;
            Some(start..start.checked_add(usize::try_from(header.p_filesz).ok()?)?)
        }));
        // The first object is the program; its libraries follow.
        1
    }
    let mut parts: Vec<Range<usize>> = Vec::new();
    // SAFETY: the list outlives the call.
    unsafe { libc::dl_iterate_phdr(Some(collect), (&raw mut parts).cast()) };
    parts
}

#[cfg(test)]
mod tests {
    use std::{
        fs::File,
        hint::black_box,
        os::unix::fs::FileExt as _,
        sync::atomic::{AtomicU8, Ordering},
    };

    use super::*;

    /// Whether the page with that byte is mapped.
    fn is_mapped(byte: &u8) -> bool {
        let (mut entry, page) = ([0; 8], std::ptr::from_ref(byte).addr() / page_size());
        File::open("/proc/self/pagemap").unwrap().read_exact_at(&mut entry, page as u64 * 8).unwrap();
        u64::from_ne_bytes(entry) >> 63 == 1
    }

    #[test]
    fn constants_leave_and_come_back_and_variables_stay() {
        // So large that no other constant lies near its middle, even where the kernel maps a huge page.
        static CONSTANT: [u8; 5 << 20] = [7; 5 << 20];
        static VARIABLE: AtomicU8 = AtomicU8::new(1);
        let middle = black_box(&CONSTANT[CONSTANT.len() / 2]);
        VARIABLE.store(2, Ordering::Relaxed);
        assert!(*middle == 7 && is_mapped(middle));
        unmap_program_pages();
        assert!(!is_mapped(middle));
        assert_eq!((*black_box(middle), VARIABLE.load(Ordering::Relaxed)), (7, 2));
    }
}
