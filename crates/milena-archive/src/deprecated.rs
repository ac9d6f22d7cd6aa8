//! Deprecated names from earlier releases, kept so that code that uses them still compiles.

use bytes::Bytes;

use crate::{
    bucket::{Bucket, BucketError},
    catalog::{delete_expired_restore_points, find_restore_point, list_restore_points},
    manifest::{Manifest, OriginLocation},
    tier::{ArchivedLog, TierError},
};

impl ArchivedLog {
    /// Returns a snapshot of the state of the producers that wrote below `offset`. The result is empty if the
    /// bucket has no snapshot.
    ///
    /// # Errors
    /// The bucket does not respond.
    #[deprecated(
        note = "use `read_producers_before`, which distinguishes a missing manifest from an empty one"
    )]
    pub async fn producers_before(&self, offset: i64) -> Result<Bytes, TierError> {
        self.read_producers_before(offset).await.map(Option::unwrap_or_default)
    }

    /// The former name of [`ArchivedLog::set_reader_wakeup`].
    #[deprecated(note = "renamed to `set_reader_wakeup`")]
    pub fn on_news(&self, listener: impl Fn() + Send + Sync + 'static) {
        self.set_reader_wakeup(listener);
    }
}

impl Manifest {
    /// The former name of [`Manifest::refresh_borrowed`].
    #[deprecated(note = "renamed to `refresh_borrowed`")]
    pub fn borrow_anew(&mut self, theirs: &Manifest, place: &OriginLocation) {
        self.refresh_borrowed(theirs, place);
    }
}

/// The former name of [`list_restore_points`].
///
/// # Errors
/// As [`list_restore_points`].
#[deprecated(note = "renamed to `list_restore_points`")]
pub async fn list_moments(bucket: &Bucket) -> Result<Vec<i64>, BucketError> {
    list_restore_points(bucket).await
}

/// The former name of [`find_restore_point`].
///
/// # Errors
/// As [`find_restore_point`].
#[deprecated(note = "renamed to `find_restore_point`")]
pub async fn find_moment(bucket: &Bucket, until_ms: Option<i64>) -> Result<i64, BucketError> {
    find_restore_point(bucket, until_ms).await
}

/// The former name of [`delete_expired_restore_points`].
///
/// # Errors
/// As [`delete_expired_restore_points`].
#[deprecated(note = "renamed to `delete_expired_restore_points`")]
pub async fn delete_old_moments(bucket: &Bucket, now_ms: i64, retention_ms: i64) -> Result<(), BucketError> {
    delete_expired_restore_points(bucket, now_ms, retention_ms).await
}
