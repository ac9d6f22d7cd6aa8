//! Pools of reusable buffers for reads from the bucket and for uploads.
//!
//! The allocator returns large blocks to the kernel when they are freed. Without these pools, the resulting
//! page faults would cost more than all other processing of the data.

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;

use crate::tier::CHUNK_BYTES;

static SPARE: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());
static SPARE_FOR_UPLOADS: Mutex<Vec<BytesMut>> = Mutex::new(Vec::new());

/// Capacity of an upload's buffer in bytes: one part, and the batches that extend beyond its end.
pub(crate) const UPLOAD_BYTES: usize = 3 * CHUNK_BYTES;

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

/// Returns an empty buffer for an upload. A buffer is allocated only if the pool is empty, so there are never
/// more buffers than there were concurrent uploads.
pub(crate) fn take_for_upload() -> BytesMut {
    let spare = SPARE_FOR_UPLOADS.lock().pop();
    spare.unwrap_or_else(|| BytesMut::with_capacity(UPLOAD_BYTES))
}

/// Puts an upload's buffer back into the pool, unless it is still shared or a huge batch has enlarged it.
pub(crate) fn give_back_from_upload(mut buffer: BytesMut) {
    buffer.clear();
    if buffer.try_reclaim(UPLOAD_BYTES) && buffer.capacity() == UPLOAD_BYTES {
        SPARE_FOR_UPLOADS.lock().push(buffer);
    }
}

/// Frees all pooled buffers.
pub(crate) fn release() {
    let spare = (std::mem::take(&mut *SPARE.lock()), std::mem::take(&mut *SPARE_FOR_UPLOADS.lock()));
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
