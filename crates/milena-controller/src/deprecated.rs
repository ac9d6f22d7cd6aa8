//! Deprecated items.

use std::collections::BTreeMap;

use milena_crds::partition::Generation;

use crate::{BalanceStatus, Controller, HandledAnnotation, HandledElectionRequest};

/// Deprecated name of [`HandledAnnotation`].
#[deprecated(note = "renamed to `HandledAnnotation`")]
pub type Answer = HandledAnnotation;

/// Deprecated name of [`BalanceStatus`].
#[deprecated(note = "renamed to `BalanceStatus`")]
pub type BalanceStanding = BalanceStatus;

/// Deprecated name of [`HandledElectionRequest`].
#[deprecated(note = "renamed to `HandledElectionRequest`")]
pub type WishesDone = HandledElectionRequest;

impl Controller {
    /// Does nothing.
    #[deprecated(note = "only leaders remove ISR members")]
    pub fn confirm_alive(&mut self, _confirmed: BTreeMap<i32, Generation>) {}

    /// Deprecated name of [`Self::election_request_done`].
    #[deprecated(note = "renamed to `election_request_done`")]
    pub fn wishes_done(&mut self, name: &str) {
        self.election_request_done(name);
    }
}
