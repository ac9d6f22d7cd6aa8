//! Public items of earlier releases that have a successor under another name.

use bytes::Bytes;

use crate::tier::{ArchivedLog, TierError};

impl ArchivedLog {
    /// Returns a snapshot of the producers that wrote below `offset`, which is empty if the bucket has none.
    ///
    /// # Errors
    /// The bucket does not respond.
    #[deprecated(
        note = "use `read_producers_before`, which distinguishes a missing manifest from an empty one"
    )]
    pub async fn producers_before(&self, offset: i64) -> Result<Bytes, TierError> {
        self.read_producers_before(offset).await.map(Option::unwrap_or_default)
    }
}
