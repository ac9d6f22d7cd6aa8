//! Multipart uploads of large objects.

use bytes::Bytes;
use tokio::task::JoinSet;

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
    /// The request for the last part, until its result is taken. It returns the part's tag and size.
    sending: JoinSet<Result<(String, u64), BucketError>>,
    /// Whether a write or a part has failed or was canceled. The upload must then never be finished, because the
    /// object would have a gap.
    is_broken: bool,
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
            sending: JoinSet::new(),
            is_broken: false,
        }
    }

    /// Adds bytes to the object.
    ///
    /// # Errors
    /// See [`BucketError`]. The upload cannot be finished then.
    pub(crate) async fn write(&mut self, bytes: Bytes) -> Result<(), BucketError> {
        self.write_ahead(bytes).await?;
        self.until_sent().await
    }

    /// Like [`Upload::write`], but returns while the last part is still being sent. A caller that then adds more
    /// bytes keeps up to two parts in memory.
    pub(crate) async fn write_ahead(&mut self, mut bytes: Bytes) -> Result<(), BucketError> {
        self.begin_step()?;
        while !bytes.is_empty() {
            let piece = bytes.split_to(bytes.len().min(PART - self.buffered));
            self.buffered += piece.len();
            self.pieces.push(piece);
            if self.buffered == PART {
                self.start_part().await?;
            }
        }
        self.is_broken = false;
        Ok(())
    }

    pub(crate) fn is_sending(&self) -> bool {
        !self.sending.is_empty()
    }

    /// Waits for the part that is being sent, if there is one.
    pub(crate) async fn until_sent(&mut self) -> Result<(), BucketError> {
        self.begin_step()?;
        self.join_part().await?;
        self.is_broken = false;
        Ok(())
    }

    /// Completes the upload, which makes the object visible, and returns its size.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub(crate) async fn finish(mut self) -> Result<u64, BucketError> {
        self.until_sent().await?;
        let Some(id) = self.id.clone() else {
            self.bucket.put_pieces(&self.name, &self.pieces, Condition::Always).await?;
            return Ok(size_of_pieces(&self.pieces));
        };
        if self.buffered > 0 {
            self.start_part().await?;
            self.join_part().await?;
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

    /// Marks the upload as broken until the step succeeds, so that it stays broken if the step is canceled.
    fn begin_step(&mut self) -> Result<(), BucketError> {
        match std::mem::replace(&mut self.is_broken, true) {
            true => Err(BucketError::Unavailable("a part of the upload is missing".to_owned())),
            false => Ok(()),
        }
    }

    async fn join_part(&mut self) -> Result<(), BucketError> {
        if let Some(joined) = self.sending.join_next().await {
            let (part, size) = joined.map_err(|error| BucketError::Unavailable(error.to_string()))??;
            self.parts.push(part);
            self.sent += size;
        }
        Ok(())
    }

    /// Sends the buffered data in a task of its own, which continues while the caller blocks on a disk.
    async fn start_part(&mut self) -> Result<(), BucketError> {
        self.join_part().await?;
        let pieces = std::mem::take(&mut self.pieces);
        self.buffered = 0;
        let (bucket, key) = (self.bucket.clone(), self.bucket.location.key(&self.name));
        bucket.pass_gate().await?;
        let id = match self.id.clone() {
            Some(id) => id,
            None => bucket.requests.send(Request::Put, 0, &|| bucket.store.begin_upload(&key)).await?,
        };
        self.id = Some(id.clone());
        let (index, size) = (self.parts.len(), size_of_pieces(&pieces));
        self.sending.spawn(async move {
            let put = || bucket.store.put_part(Part { key: &key, id: &id, index, pieces: &pieces });
            let part = bucket.requests.send(Request::Put, size, &put).await.map_err(map_missing_upload)?;
            bucket.counters().count_written(size);
            Ok((part, size))
        });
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
