//! A large object, written part by part.

use bytes::Bytes;

use super::{
    Bucket, BucketError, Request, size_of_pieces,
    store::{Condition, Part},
};

/// The size of every part but the last. S3 takes 10,000 parts of at least 5 MiB; some servers want them all alike.
pub(super) const PART: usize = 8 << 20;

/// An object on its way to the bucket; it holds one part in memory at most. One that is dropped unfinished is given up.
pub struct Upload {
    bucket: Bucket,
    name: String,
    /// What is not sent yet: less than a part.
    pieces: Vec<Bytes>,
    buffered: usize,
    /// The bucket's id of the upload, from its first part on.
    id: Option<String>,
    parts: Vec<String>,
    sent: u64,
    /// Why a part is missing: such an object must never be finished.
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

    /// Makes the object appear, and answers with its size.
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
        // Putting the parts together takes some servers as long as copying them.
        if let Err(error) = bucket.requests.send(Request::Put, self.sent / 64, &finish).await {
            // An attempt whose answer was lost has ended the upload, so that the next one does not find it.
            let end = bucket.get_range(&self.name, self.sent - 1..self.sent + 1).await;
            if !end.is_ok_and(|end| end.len() == 1) {
                return Err(of_upload(error));
            }
        }
        self.id = None;
        Ok(self.sent)
    }

    /// Gives the upload up, so that the bucket keeps none of its parts.
    pub async fn abort(mut self) {
        if let Some(id) = self.id.take() {
            give_up(self.bucket.clone(), self.name.clone(), id).await;
        }
    }

    async fn send_part(&mut self) -> Result<(), BucketError> {
        let pieces = std::mem::take(&mut self.pieces);
        self.buffered = 0;
        self.broken.clone().map_or(Ok(()), Err)?;
        // It stays so where the caller stops waiting.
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
        let part = bucket.requests.send(Request::Put, size, &put).await.map_err(of_upload)?;
        bucket.counters().count_written(size);
        self.parts.push(part);
        self.sent += size;
        self.broken = None;
        Ok(())
    }
}

/// What is not found here is the upload, which a lifecycle rule may have ended: another one may work.
fn of_upload(error: BucketError) -> BucketError {
    match error {
        BucketError::NotFound => {
            BucketError::Unavailable("the bucket does not know the upload any more".to_owned())
        }
        error => error,
    }
}

async fn give_up(bucket: Bucket, name: String, id: String) {
    let key = bucket.location.key(&name);
    // Not counted as trouble: the right to do this is often left out of policies.
    let abort =
        tokio::time::timeout(std::time::Duration::from_secs(15), bucket.store.abort_upload(&key, &id));
    let worked = matches!(abort.await, Ok(Ok(())));
    bucket.counters().count_request(Request::Delete, !worked);
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let (Some(id), Ok(runtime)) = (self.id.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(give_up(self.bucket.clone(), self.name.clone(), id));
        }
    }
}
