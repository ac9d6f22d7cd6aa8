//! What a coordinator asks of the one that runs it.

use bytes::Bytes;

use crate::transactions::Producer;

/// What the caller has to do after a call: append, answer, and act on what happened.
///
/// The writes of one coordinator must reach the log in the order of their ids.
#[derive(Debug)]
pub struct Effects<T, R, E> {
    /// Answers that can be given at once.
    pub replies: Vec<(T, R)>,
    /// Records to append; each write ends with [`crate::Machine::written`].
    pub writes: Vec<Write>,
    /// What happened.
    pub events: Vec<E>,
    /// A record cannot be put into its format: the same as if the log had refused it.
    pub is_unwritable: bool,
}

impl<T, R, E> Default for Effects<T, R, E> {
    fn default() -> Self {
        Self { replies: Vec::new(), writes: Vec::new(), events: Vec::new(), is_unwritable: false }
    }
}

/// Names a write until it is done. Ids rise by one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId(pub(crate) u64);

/// Records to append together, as one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// To be given back to [`crate::Machine::written`].
    pub id: WriteId,
    /// The timestamp of the records, in milliseconds since the epoch.
    pub timestamp_ms: i64,
    /// Key and value of each record, in order; never empty.
    pub records: Vec<LogRecord>,
    /// The transaction that they are part of, or that they end.
    pub transaction: Option<InTransaction>,
}

/// What makes a batch part of a producer's transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InTransaction {
    /// The producer that began it.
    pub producer: Producer,
    /// Whether the batch is the marker that ends it.
    pub is_marker: bool,
    /// What it rests on.
    pub guard: Guard,
}

/// What the first records of a transaction in a partition rest on: behind the marker that has ended it, they would begin
/// one that nothing ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guard {
    /// On their epoch alone.
    Epoch,
    /// On nothing: the transaction has to be open there.
    Open,
    /// On the word of its coordinator, which was asked in that leader epoch and when that was the producer's last marker.
    Verified {
        /// The leader epoch.
        leader_epoch: i32,
        /// Offset of the marker.
        last_marker: Option<i64>,
    },
}

/// Key and value of a record; no value is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogRecord {
    /// An encoded key.
    pub key: Bytes,
    /// An encoded value, or a tombstone.
    pub value: Option<Bytes>,
}
