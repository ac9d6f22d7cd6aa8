//! A pool of reusable buffers for the chunks of data that are read from the bucket.
//!
//! If the broker has a memory limit, its allocator serves large allocations with a new `mmap` each. Without
//! this pool, the resulting page faults would cost more than all other processing of a chunk.

use bytes::Bytes;
use parking_lot::Mutex;

use crate::tier::CHUNK_BYTES;

static SPARE: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

/// Returns an empty buffer with at least this capacity.
pub(crate) fn take(bytes: u64) -> Vec<u8> {
    match usize::try_from(bytes).unwrap_or_default() {
        bytes if bytes <= CHUNK_BYTES / 4 || bytes > CHUNK_BYTES => Vec::with_capacity(bytes),
        _ => SPARE.lock().pop().unwrap_or_else(|| Vec::with_capacity(CHUNK_BYTES)),
    }
}

/// Puts the buffer of `bytes` back into the pool, unless it is still shared, its capacity is not
/// [`CHUNK_BYTES`], or the pool already has `most` buffers.
pub(crate) fn give_back(bytes: Bytes, most: usize) {
    let (buffer, mut spare) = (reclaim(bytes), SPARE.lock());
    if spare.len() < most {
        spare.extend(buffer);
    }
}

fn reclaim(bytes: Bytes) -> Option<Vec<u8>> {
    let mut buffer = bytes.try_into_mut().ok()?;
    buffer.clear();
    Some(Vec::from(buffer)).filter(|buffer| buffer.capacity() == CHUNK_BYTES)
}

/// Frees all pooled buffers.
pub(crate) fn release() {
    let spare = std::mem::take(&mut *SPARE.lock());
    drop(spare);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_comes_back_empty_unless_it_is_shared() {
        let filled = |bytes| {
            let mut buffer = take(bytes as u64);
            buffer.resize(bytes, 7);
            Bytes::from(buffer)
        };
        for size in [CHUNK_BYTES - 1, CHUNK_BYTES] {
            let bytes = filled(size);
            let place = bytes.as_ptr();
            assert_eq!(reclaim(bytes).map(|buffer| (buffer.as_ptr(), buffer.len())), Some((place, 0)));
        }
        let shared = filled(CHUNK_BYTES);
        assert!(reclaim(shared.clone()).is_none() && reclaim(filled(100)).is_none());
    }
}
