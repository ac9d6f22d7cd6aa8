//! The side effects that a coordinator asks its caller to perform.

use bytes::Bytes;

use crate::transactions::Producer;

/// The output of a coordinator call: records to append, responses to send and events to handle.
///
/// A coordinator's writes must be appended to the log in id order.
#[derive(Debug)]
pub struct Effects<T, R, E> {
    /// Responses that can be sent immediately.
    pub replies: Vec<(T, R)>,
    /// Batches to append. The caller reports each commit with [`crate::Machine::written`].
    pub writes: Vec<Write>,
    /// Events to log or act on.
    pub events: Vec<E>,
    /// Whether the coordinator failed to encode a record that it wanted to write. The caller must handle this
    /// like a failed append.
    pub is_unwritable: bool,
}

impl<T, R, E> Default for Effects<T, R, E> {
    fn default() -> Self {
        Self { replies: Vec::new(), writes: Vec::new(), events: Vec::new(), is_unwritable: false }
    }
}

/// Identifies a pending write. Ids are consecutive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId(pub(crate) u64);

/// Records to append together, as one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// The id to pass to [`crate::Machine::written`].
    pub id: WriteId,
    /// The timestamp of the records, in milliseconds since the epoch.
    pub timestamp_ms: i64,
    /// Key and value of each record, in order; never empty.
    pub records: Vec<LogRecord>,
    /// The transaction that the records belong to or end.
    pub transaction: Option<InTransaction>,
}

/// The transactional attributes of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InTransaction {
    /// The producer that owns the transaction.
    pub producer: Producer,
    /// Whether the batch is the commit or abort marker.
    pub is_marker: bool,
    /// The check that the append must pass.
    pub guard: Guard,
}

/// The check that the log makes before a transaction's first append to a partition. It rejects a delayed
/// append that arrives after the transaction's commit or abort marker. Such an append would open a
/// transaction that never ends (a hanging transaction).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guard {
    /// Check only the producer epoch, not whether the partition is part of the transaction.
    Epoch,
    /// Reject the append unless the producer already has an open transaction in the partition.
    Open,
    /// The transaction coordinator has verified that the partition is part of the transaction. Reject the
    /// append if, since that verification, the leader epoch has changed or a commit or abort marker was
    /// written for the producer.
    Verified {
        /// The partition's leader epoch when the transaction coordinator verified the partition.
        leader_epoch: i32,
        /// The offset of the producer's last commit or abort marker in the partition, at the time of the
        /// verification.
        last_marker: Option<i64>,
    },
}

/// The key and value of a record. A record without a value is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogRecord {
    /// An encoded key.
    pub key: Bytes,
    /// The encoded value, or `None` for a tombstone.
    pub value: Option<Bytes>,
}
