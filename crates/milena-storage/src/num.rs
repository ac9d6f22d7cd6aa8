//! Integer conversions for lengths and positions.

/// Converts to an in-memory length. Lossless on all supported targets.
pub(crate) fn to_usize(value: u32) -> usize {
    usize::try_from(value).unwrap_or(usize::MAX)
}

/// Converts to an on-disk length.
pub(crate) fn to_u64(value: usize) -> u64 {
    u64::try_from(value).unwrap_or(u64::MAX)
}

/// Converts a file position for an index entry. Lossless, because segments are smaller than 2 GiB.
pub(crate) fn to_u32(value: u64) -> u32 {
    u32::try_from(value).unwrap_or(u32::MAX)
}
