//! Decides how records are mirrored: whether a local log is a prefix of the source's, which batches are
//! stored, and when a partition is ready for cutover.

mod compare;
mod cursor;
mod fault;
mod lag;
mod open_transactions;
mod ready;
mod rewrite;
#[cfg(test)]
mod tests;
mod tombstones;

pub use compare::{LocalLog, is_stored};
pub use cursor::{Cursor, FetchedPartition, NewBatches, Step};
pub use fault::{Fault, Faults};
pub use lag::LagClock;
pub use open_transactions::{Blocker, LogProducer, OpenTransaction, TransactionIndex, check_transactions};
pub use ready::{EndOffsets, Fingerprint, Readiness, SourceWriteCheck};
pub use rewrite::rewrite;
pub use tombstones::first_gap;
