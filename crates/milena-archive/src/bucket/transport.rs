//! Objects that carry records between zones for a few seconds.
//!
//! Writes and deletions rely on the last periodic ownership check, because a check per request would double
//! their latency and cost. That is safe because names are random and no record depends on these objects
//! (safety rule 24).

use bytes::Bytes;
use uuid::Uuid;

use super::{Bucket, BucketError, store::Condition};
use crate::layout::TRANSPORT;

impl Bucket {
    /// Writes a transport object.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub async fn put_transport_object(&self, id: Uuid, bytes: Bytes) -> Result<(), BucketError> {
        self.put_pieces(&name(id), &[bytes], Condition::Always).await.map(drop)
    }

    /// Reads at most `len` bytes of a transport object.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub async fn get_transport_object(&self, id: Uuid, len: u64) -> Result<Bytes, BucketError> {
        self.get_range(&name(id), 0..len).await
    }

    /// Lists the transport objects. Other objects in their folder are left out.
    ///
    /// # Errors
    /// Fails if this cluster may not write to the prefix, or as [`Bucket::list`].
    pub async fn list_transport_objects(&self) -> Result<Vec<Uuid>, BucketError> {
        self.pass_gate().await?;
        Ok(self.list(TRANSPORT).await?.iter().filter_map(|entry| parse_name(&entry.name)).collect())
    }

    /// Deletes a transport object. A missing object is not an error.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub async fn delete_transport_object(&self, id: Uuid) -> Result<(), BucketError> {
        self.pass_gate().await?;
        self.delete_unchecked(&name(id)).await
    }
}

fn name(id: Uuid) -> String {
    format!("{TRANSPORT}/{id}.batches")
}

fn parse_name(name: &str) -> Option<Uuid> {
    name.strip_prefix(TRANSPORT)?.strip_prefix('/')?.strip_suffix(".batches")?.parse().ok()
}
