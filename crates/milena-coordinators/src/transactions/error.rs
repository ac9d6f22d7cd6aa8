use std::fmt;

use crate::Unavailable;

/// What a request about a transaction can fail with. The discriminants are Kafka's error codes (protocol guide).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(i16)]
pub enum Error {
    /// The state is not loaded yet.
    CoordinatorLoadInProgress = 14,
    /// No coordinator can answer now; the client asks again.
    CoordinatorNotAvailable = 15,
    /// Another broker coordinates the transactional id.
    NotCoordinator = 16,
    /// A field has a value that no valid client sends.
    InvalidRequest = 42,
    /// The transaction is not in a state in which that can be done.
    InvalidTxnState = 48,
    /// The producer id is not that of the transactional id.
    InvalidProducerIdMapping = 49,
    /// The timeout is longer than `transaction.max.timeout.ms`.
    InvalidTransactionTimeout = 50,
    /// The last change of the same transaction is not through yet; the client asks again.
    ConcurrentTransactions = 51,
    /// Another producer has taken over the transactional id.
    ProducerFenced = 90,
    /// No producer has used the transactional id lately.
    TransactionalIdNotFound = 105,
    /// The partition is not part of the transaction, which can be aborted (KIP-890).
    TransactionAbortable = 120,
}

impl Error {
    /// Kafka's error code.
    #[must_use]
    pub fn code(self) -> i16 {
        self as i16
    }
}

impl From<Unavailable> for Error {
    fn from(why: Unavailable) -> Self {
        match why {
            Unavailable::Elsewhere => Self::NotCoordinator,
            Unavailable::Loading => Self::CoordinatorLoadInProgress,
            Unavailable::NotAvailable => Self::CoordinatorNotAvailable,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?} ({})", self.code())
    }
}

impl std::error::Error for Error {}
