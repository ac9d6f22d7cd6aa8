//! Multipart uploads of large objects.

use bytes::Bytes;

use super::{
    Bucket, BucketError, Request, size_of_pieces,
    store::{Condition, Part},
};

/// Size in bytes of every part except the last. S3 accepts 10,000 parts of at least 5 MiB, and some servers
/// require equal sizes.
pub(super) const PART: usize = 8 << 20;

/// A streaming upload, which buffers at most one part. Dropping it before it is finished aborts it.
pub struct Upload {
    bucket: Bucket,
    name: String,
    /// Buffered data, which is less than one part.
    pieces: Vec<Bytes>,
    buffered: usize,
    /// The upload ID, once the first part has been started.
    id: Option<String>,
    parts: Vec<String>,
    sent: u64,
    /// The error, if a part failed to upload. The upload must then never be finished, because the object
    /// would have a gap.
    broken: Option<BucketError>,
}

impl Upload {
    pub(super) fn new(bucket: Bucket, name: &str) -> Upload {
        let name = name.to_owned();
        Upload {
            bucket,
            name,
            pieces: Vec::new(),
            buffered: 0,
            id: None,
            parts: Vec::new(),
            sent: 0,
            broken: None,
        }
    }

    /// Adds bytes to the object.
    ///
    /// # Errors
    /// See [`BucketError`]. The upload cannot be finished then.
    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), BucketError> {
        while !bytes.is_empty() {
            let piece = bytes.split_to(bytes.len().min(PART - self.buffered));
            self.buffered += piece.len();
            self.pieces.push(piece);
            if self.buffered == PART {
                self.send_part().await?;
            }
        }
        Ok(())
    }

    /// Completes the upload, which makes the object visible, and returns its size.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub async fn finish(mut self) -> Result<u64, BucketError> {
        self.broken.clone().map_or(Ok(()), Err)?;
        let Some(id) = self.id.clone() else {
            self.bucket.put_pieces(&self.name, &self.pieces, Condition::Always).await?;
            return Ok(size_of_pieces(&self.pieces));
        };
        if self.buffered > 0 {
            self.send_part().await?;
        }
        let (bucket, key) = (&self.bucket, self.bucket.location.key(&self.name));
        let finish = || bucket.store.finish_upload(&key, &id, &self.parts);
        // Scale the timeout with the object's size, because some servers copy all parts to assemble them.
        if let Err(error) = bucket.requests.send(Request::Put, self.sent / 64, &finish).await {
            // An earlier attempt may have completed the upload and lost its response. The retry then fails
            // because the upload ID no longer exists, so check whether the object exists with the expected
            // size.
            let end = bucket.get_range(&self.name, self.sent - 1..self.sent + 1).await;
            if !end.is_ok_and(|end| end.len() == 1) {
                return Err(map_missing_upload(error));
            }
        }
        self.id = None;
        Ok(self.sent)
    }

    /// Aborts the upload, so that the bucket discards its parts.
    pub async fn abort(mut self) {
        if let Some(id) = self.id.take() {
            abort_multipart(self.bucket.clone(), self.name.clone(), id).await;
        }
    }

    async fn send_part(&mut self) -> Result<(), BucketError> {
        let pieces = std::mem::take(&mut self.pieces);
        self.buffered = 0;
        self.broken.clone().map_or(Ok(()), Err)?;
        // Mark the upload as broken before sending the part, so that it stays broken if this future is
        // canceled.
        self.broken = Some(BucketError::Unavailable("a part of the upload is missing".to_owned()));
        let (bucket, key) = (&self.bucket, self.bucket.location.key(&self.name));
        bucket.pass_gate().await?;
        let id = match self.id.clone() {
            Some(id) => id,
            None => bucket.requests.send(Request::Put, 0, &|| bucket.store.begin_upload(&key)).await?,
        };
        self.id = Some(id.clone());
        let (index, size) = (self.parts.len(), size_of_pieces(&pieces));
        let put = || bucket.store.put_part(Part { key: &key, id: &id, index, pieces: &pieces });
        let part = bucket.requests.send(Request::Put, size, &put).await.map_err(map_missing_upload)?;
        bucket.counters().count_written(size);
        self.parts.push(part);
        self.sent += size;
        self.broken = None;
        Ok(())
    }
}

/// Maps a 404 for the upload to a transient error. A lifecycle rule may have aborted the upload, and a new
/// one may succeed.
fn map_missing_upload(error: BucketError) -> BucketError {
    match error {
        BucketError::NotFound => BucketError::Unavailable("the multipart upload no longer exists".to_owned()),
        error => error,
    }
}

async fn abort_multipart(bucket: Bucket, name: String, id: String) {
    let key = bucket.location.key(&name);
    // A failed abort does not mark the bucket as unhealthy, because access policies often omit the permission
    // to abort multipart uploads.
    let abort =
        tokio::time::timeout(std::time::Duration::from_secs(15), bucket.store.abort_upload(&key, &id));
    let worked = matches!(abort.await, Ok(Ok(())));
    bucket.counters().count_request(Request::Delete, !worked);
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let (Some(id), Ok(runtime)) = (self.id.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(abort_multipart(self.bucket.clone(), self.name.clone(), id));
        }
    }
}
