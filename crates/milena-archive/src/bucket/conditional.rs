//! Conditional writes, and the ways in which servers get them wrong.

use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;

use super::{Bucket, BucketError, Request, Version, store::Condition};

impl Version {
    /// Returns a version that no object has.
    fn impossible() -> Version {
        Version { e_tag: Some(format!("\"{:032}\"", 0)), generation: Some("1".to_owned()) }
    }

    fn bare_etag(&self) -> Option<&str> {
        self.e_tag.as_deref().map(|e_tag| e_tag.trim_matches('"'))
    }

    /// Returns whether both values identify the same version of an object. Ignores quotes around the ETags,
    /// and compares the generations only if both values have one.
    fn is_same_as(&self, other: &Version) -> bool {
        let generations = self.generation.as_ref().zip(other.generation.as_ref());
        self.bare_etag() == other.bare_etag() && generations.is_none_or(|(own, other)| own == other)
    }
}

impl Bucket {
    /// Writes an object only if its current version is `was`. If `was` is `None`, writes the object only if
    /// it does not exist.
    ///
    /// # Errors
    /// [`BucketError::LostRace`] if another writer has changed the object to anything other than `bytes`.
    ///
    /// A faulty server may reject the write although the precondition holds. That is reported as a different
    /// error, because callers retry after `LostRace` and would retry forever.
    pub(crate) async fn put_if(
        &self,
        name: &str,
        bytes: Bytes,
        was: Option<&Version>,
    ) -> Result<Version, BucketError> {
        self.confirm_owner().await?;
        let bare = self.bare_etags.load(Relaxed);
        if let Some(version) = self.try_put_if(name, &bytes, was, bare).await? {
            return Ok(version);
        }
        let object = format!("{}/{name}", self.location);
        if was.is_none() {
            return Err(self.report_write_error(BucketError::Unavailable(format!(
                "the server refuses to create {object} because it exists, but does not find it when it is read: check \
                 gateways and caches in front of the bucket"
            ))));
        }
        // The server rejected a matching ETag. Ceph RGW does that if the ETag in If-Match is quoted, so
        // switch between quoted and unquoted and retry. Before the retry, send a wrong ETag in the new form,
        // to check that the server still enforces the condition.
        self.expect_rejection(name, &bytes, Some(&Version::impossible()), !bare).await?;
        let Some(version) = self.try_put_if(name, &bytes, was, !bare).await? else {
            return Err(self.report_write_error(BucketError::Denied(format!(
                "the server rejects a conditional write to {object} (412 Precondition Failed) although the object has not \
                 changed, with and without quotes around the ETag: use a server version that supports If-Match"
            ))));
        };
        self.bare_etags.store(!bare, Relaxed);
        Ok(version)
    }

    /// Checks that the server rejects writes whose conditions do not hold, using an existing object with these bytes. Some
    /// S3-compatible servers accept every write, which would let an old leader replace a manifest.
    ///
    /// # Errors
    /// [`BucketError::Denied`] if the server accepts such a write.
    pub(crate) async fn check_conditions(&self, name: &str, bytes: Bytes) -> Result<(), BucketError> {
        let bare = self.bare_etags.load(Relaxed);
        self.expect_rejection(name, &bytes, None, bare).await?;
        self.expect_rejection(name, &bytes, Some(&Version::impossible()), bare).await
    }

    /// Makes one conditional write. Returns `None` if the server rejects it although a read shows that the
    /// condition holds.
    async fn try_put_if(
        &self,
        name: &str,
        bytes: &Bytes,
        was: Option<&Version>,
        bare: bool,
    ) -> Result<Option<Version>, BucketError> {
        match self.send_conditional(name, bytes, was, bare).await {
            Err(BucketError::LostRace) => match self.get(name).await {
                Ok((_, version)) if was.is_some_and(|was| was.is_same_as(&version)) => Ok(None),
                // The object already has these bytes, so an earlier attempt of this same write succeeded, and
                // only its response was lost.
                Ok((found, version)) if found == *bytes => Ok(Some(version)),
                Err(BucketError::NotFound) if was.is_none() => Ok(None),
                Ok(_) | Err(BucketError::NotFound) => Err(BucketError::LostRace),
                Err(error) => Err(error),
            },
            result => result.map(Some),
        }
    }

    async fn expect_rejection(
        &self,
        name: &str,
        bytes: &Bytes,
        was: Option<&Version>,
        bare: bool,
    ) -> Result<(), BucketError> {
        match self.send_conditional(name, bytes, was, bare).await {
            Err(BucketError::LostRace) => Ok(()),
            Err(error) => Err(error),
            Ok(_) => Err(BucketError::Denied(format!(
                "the server of {} ignores write preconditions (If-Match, If-None-Match), which are needed to keep \
                                 records safe: use a server version that enforces them",
                self.location
            ))),
        }
    }

    async fn send_conditional(
        &self,
        name: &str,
        bytes: &Bytes,
        was: Option<&Version>,
        bare: bool,
    ) -> Result<Version, BucketError> {
        let unquoted = was
            .filter(|_| bare)
            .map(|was| Version { e_tag: was.bare_etag().map(str::to_owned), ..was.clone() });
        let condition = unquoted.as_ref().or(was).map_or(Condition::Absent, Condition::Is);
        self.put_pieces(name, std::slice::from_ref(bytes), condition).await
    }

    /// Records a write error in the metrics and in the bucket's health status, and returns it. Use this for
    /// an error that no single response reports, but that follows from several responses together.
    fn report_write_error(&self, error: BucketError) -> BucketError {
        self.counters().count_error(Request::Put);
        self.requests.health.note(Request::Put, Some(&error));
        error
    }
}
