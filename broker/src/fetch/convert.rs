//! Conversions for old clients. Fetch before version 4 needs legacy message sets.

use bytes::Bytes;
use milena_isolation::compute;
use milena_protocol::Records;
use milena_records::{Batches, MessageFormat, down_convert};
use milena_replicas::{FetchFrom, Fetched, Partition, PartitionError, ReadLimits, SkipBudget};

/// First Fetch version that supports message format 1. Earlier versions support only format 0.
const MAGIC_1: i16 = 2;
/// First Fetch version that supports record batches (message format 2).
pub(crate) const MAGIC_2: i16 = 4;
/// Maximum decompressed size of the batches in one conversion.
const MAX_DECOMPRESSED_BYTES: usize = 100 * 1024 * 1024;
/// Size of the batches, in bytes, above which a conversion takes too long for a request thread.
const LONG_CONVERSION_BYTES: usize = 16 << 10;

/// Reads records in the legacy format that `version` supports.
///
/// Conversion can leave nothing, if the batches have only control records or records below the fetch offset.
/// The next batches are then read, because the client would otherwise fetch the same offset forever.
///
/// # Errors
/// Those of [`Partition::fetch`], or a conversion error.
pub(crate) fn fetch(
    version: i16,
    replica: &Partition,
    from: FetchFrom,
    limits: ReadLimits,
    budget: &mut SkipBudget,
) -> Result<Fetched, PartitionError> {
    let index = replica.index;
    let format = if version >= MAGIC_1 { MessageFormat::V1 } else { MessageFormat::V0 };
    let mut next = from;
    loop {
        let (mut fetched, batches) = replica.fetch_in_memory(next, limits)?;
        if batches.is_empty() {
            return Ok(fetched);
        }
        let convert = || down_convert(&batches, format, from.offset, MAX_DECOMPRESSED_BYTES);
        let converted = compute(batches.len() > LONG_CONVERSION_BYTES, convert)
            .map_err(|error| PartitionError::records(index, &error))?;
        if !converted.is_empty() {
            fetched.records = Records::Memory(converted);
            return Ok(fetched);
        }
        next.offset = next_offset(index, &batches)?;
        match replica.skip_empty_batches(next, fetched.end, budget) {
            Some(offset) => next.offset = offset,
            None => return Ok(Fetched { records: Records::NONE, ..fetched }),
        }
    }
}

/// Returns the offset after the last batch.
fn next_offset(index: i32, records: &Bytes) -> Result<i64, PartitionError> {
    let mut next = 0;
    for batch in Batches::new(records) {
        next = batch.map_err(|error| PartitionError::records(index, &error))?.header.next_offset();
    }
    Ok(next)
}
