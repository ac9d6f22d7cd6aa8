//! Decides how write-back ends the transactions that were open at the source at cutover.

use kafka_protocol::ResponseError;
use milena_coordinators::transactions::{Placeholder, PlaceholderKind};

/// A transaction for whose marker at the source a partition has reserved an offset.
#[derive(Debug)]
pub struct Carried {
    /// The placeholder that reserves the offset.
    pub placeholder: Placeholder,
    /// Whether this cluster committed or aborted the transaction, or `None` until that is known.
    is_commit: Option<bool>,
    /// Whether the transaction needs no EndTxn request at the source, because the source has already ended it
    /// or has already been asked to.
    is_ended: bool,
}

impl Carried {
    /// Starts tracking a transaction. `is_ended` is true if the source has filled all reserved offsets.
    pub fn new(placeholder: Placeholder, is_ended: bool) -> Carried {
        Carried {
            is_commit: (placeholder.kind == PlaceholderKind::Direct).then_some(false),
            is_ended,
            placeholder,
        }
    }

    /// Examines the producer's next marker in the local log after the reserved offsets.
    pub fn on_local_marker(&mut self, is_commit: bool) {
        self.is_commit.get_or_insert(is_commit);
    }

    /// Records that the source has ended the transaction, or was asked to.
    pub fn on_ended_at_source(&mut self) {
        self.is_ended = true;
    }

    /// Returns the outcome to send to the source now, if any: true to commit, false to abort.
    pub fn due_outcome(&self) -> Option<bool> {
        self.is_commit.filter(|_| !self.is_ended)
    }

    /// Returns whether the transaction has ended in every cluster in which its outcome matters.
    pub fn is_finished(&self) -> bool {
        self.is_ended && (self.is_commit.is_some() || !self.has_records())
    }

    /// Returns whether a marker at the source gives the transaction's records a different outcome than here.
    pub fn conflicts_with(&self, producer_id: i64, is_commit: bool) -> bool {
        self.placeholder.producer.id == producer_id && self.has_records() && self.is_commit != Some(is_commit)
    }

    fn has_records(&self) -> bool {
        self.placeholder.kind == PlaceholderKind::Records
    }
}

/// Returns whether write-back continues after the source has rejected EndTxn with `code`. Later checks of the
/// source's log detect the problem in both cases:
/// - The source has already aborted a transaction that was to be committed, or the reverse.
/// - The transaction has records, and the mirror's principal is not authorized to end it.
pub fn is_final_rejection(placeholder: &Placeholder, code: i16) -> bool {
    use ResponseError::{
        InvalidProducerEpoch, InvalidProducerIdMapping, InvalidTxnState, ProducerFenced,
        TransactionalIdAuthorizationFailed,
    };
    let ended = [InvalidTxnState, InvalidProducerEpoch, ProducerFenced, InvalidProducerIdMapping];
    ended.into_iter().any(|error| error.code() == code)
        || (code == TransactionalIdAuthorizationFailed.code() && placeholder.kind == PlaceholderKind::Records)
}
