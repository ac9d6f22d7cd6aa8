//! Checksums: CRC-32C for batches with magic 2, and CRC-32 for messages with magic 0 and 1.

use crate::{BatchHeader, CRC_START, HEADER_LEN};

/// Computes the CRC-32C (Castagnoli) of `bytes`.
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Computes the CRC-32C of `first` followed by `second`.
pub(crate) fn crc32c_of_parts(first: &[u8], second: &[u8]) -> u32 {
    // The incremental API of `crc_fast` would link the tables of all its algorithms (0.8 MB).
    crc32c::crc32c_append(crc32c(first), second)
}

/// Computes the CRC-32 (as in zip) of `bytes`.
pub(crate) fn crc32(bytes: &[u8]) -> u32 {
    crc32fast::hash(bytes)
}

/// A batch's CRC, plus the CRC of its header and the length of its records. Together they show whether two
/// batches hold the same records even if their headers differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchChecksum {
    whole: u32,
    header: u32,
    records_len: u32,
}

impl BatchChecksum {
    /// Returns the checksum that `header` declares.
    #[must_use]
    pub fn of(header: &BatchHeader) -> Self {
        let covered = header.to_bytes();
        let records_len = header.size_in_bytes().saturating_sub(HEADER_LEN);
        Self {
            whole: header.crc,
            header: crc32c(covered.get(CRC_START..).unwrap_or_default()),
            records_len: u32::try_from(records_len).unwrap_or(u32::MAX),
        }
    }

    /// Returns whether both batches hold the same records. Their headers may differ, because some clients and
    /// brokers update the timestamps when a batch is retried.
    #[must_use]
    pub fn is_of_same_records(self, other: Self) -> bool {
        self == other || (self.records_len == other.records_len && self.of_records() == other.of_records())
    }

    /// Returns the fields, for storing them.
    #[must_use]
    pub fn to_parts(self) -> [u32; 3] {
        [self.whole, self.header, self.records_len]
    }

    /// Reverses [`BatchChecksum::to_parts`].
    #[must_use]
    pub fn from_parts([whole, header, records_len]: [u32; 3]) -> Self {
        Self { whole, header, records_len }
    }

    fn of_records(self) -> u32 {
        let len = usize::try_from(self.records_len).unwrap_or(usize::MAX);
        self.whole ^ crc32c::crc32c_combine(self.header, 0, len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BatchBuilder;

    fn checksum(timestamp: i64, value: &[u8]) -> BatchChecksum {
        let mut batch = BatchBuilder::new(0).producer(7, 0, 3);
        batch.append(timestamp, None, Some(value), &[]).unwrap();
        BatchChecksum::of(&BatchHeader::parse(&batch.build().unwrap()).unwrap())
    }

    #[test]
    fn same_records_match_despite_a_new_timestamp() {
        for len in [0, 1, 100, 70_000] {
            let value = vec![5; len];
            let sent = checksum(1_000, &value);
            assert!(sent.is_of_same_records(sent));
            assert!(sent.is_of_same_records(checksum(2_000, &value)));
            let mut other = [&value[..], b"x"].concat();
            assert!(!sent.is_of_same_records(checksum(1_000, &other)));
            other.remove(0);
            assert_eq!(sent.is_of_same_records(checksum(1_000, &other)), len == 0);
        }
    }
}
