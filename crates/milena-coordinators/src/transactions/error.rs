use std::fmt;

use crate::Unavailable;

/// An error of a transaction request. The discriminants are Kafka's error codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(i16)]
pub enum Error {
    /// The coordinator has not finished loading the transaction state.
    CoordinatorLoadInProgress = 14,
    /// No coordinator is available. The client retries.
    CoordinatorNotAvailable = 15,
    /// Another broker coordinates the transactional id.
    NotCoordinator = 16,
    /// A field has a value that no valid client sends.
    InvalidRequest = 42,
    /// The operation is not valid in the transaction's current state.
    InvalidTxnState = 48,
    /// The producer id does not belong to the transactional id.
    InvalidProducerIdMapping = 49,
    /// The timeout is longer than `transaction.max.timeout.ms`.
    InvalidTransactionTimeout = 50,
    /// An earlier change to the transaction has not completed. The client retries.
    ConcurrentTransactions = 51,
    /// Another producer has taken over the transactional id.
    ProducerFenced = 90,
    /// The transactional id is unknown or has expired.
    TransactionalIdNotFound = 105,
    /// The producer wrote to a partition that is not part of its transaction. It can recover by aborting the
    /// transaction (KIP-890).
    TransactionAbortable = 120,
}

impl Error {
    /// Returns the Kafka error code.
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
