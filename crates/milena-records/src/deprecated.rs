//! Deprecated aliases for renamed items.

use crate::{Batch, BatchBuilder, BatchHeader, RecordsError};

impl Batch<'_> {
    /// The former name of [`Self::corrected_header`].
    #[deprecated(note = "renamed to `corrected_header`")]
    #[must_use]
    pub fn timed_header(&self) -> BatchHeader {
        self.corrected_header()
    }
}

impl BatchBuilder {
    /// The former name of [`Self::from_original`].
    #[deprecated(note = "renamed to `from_original`")]
    pub fn rest_of(whole: &BatchHeader) -> Result<Self, RecordsError> {
        Self::from_original(whole)
    }
}

impl BatchHeader {
    /// The former name of [`Self::has_unverified_max_timestamp`].
    #[deprecated(note = "renamed to `has_unverified_max_timestamp`")]
    #[must_use]
    pub fn has_doubtful_time(&self) -> bool {
        self.has_unverified_max_timestamp()
    }

    /// The former name of [`Self::has_invalid_max_timestamp`].
    #[deprecated(note = "renamed to `has_invalid_max_timestamp`")]
    #[must_use]
    pub fn has_wrong_time(&self) -> bool {
        self.has_invalid_max_timestamp()
    }
}
