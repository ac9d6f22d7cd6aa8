//! With `remote.log.copy.disable`, a partition's restore points gain no records, and keep the records that they had.

use std::sync::Arc;

use crate::{
    bucket::{Bucket, BucketError},
    catalog::{RestorePoint, list_restore_points},
    tier::ArchivedLog,
};

impl ArchivedLog {
    /// Returns the end offset that [`freeze_ends`] has found in the current leader epoch.
    pub fn frozen_end(&self) -> Option<i64> {
        let (leader_epoch, end) = (*self.pins.frozen_end.lock())?;
        (self.manifest()?.0 == leader_epoch).then_some(end)
    }
}

/// Looks up the end offsets of partitions in the newest restore point, once per leader epoch.
///
/// # Errors
/// The bucket is unavailable.
pub async fn freeze_ends(bucket: &Bucket, mut logs: Vec<Arc<ArchivedLog>>) -> Result<(), BucketError> {
    logs.retain(|log| log.frozen_end().is_none());
    if logs.is_empty() {
        return Ok(());
    }
    let newest = newest_with_ends(bucket).await?;
    for log in logs {
        let end = newest.as_ref().map_or(0, |point| point.end_of(log.folder));
        *log.pins.frozen_end.lock() = log.manifest().map(|(leader_epoch, _)| (leader_epoch, end));
    }
    Ok(())
}

async fn newest_with_ends(bucket: &Bucket) -> Result<Option<RestorePoint>, BucketError> {
    for time_ms in list_restore_points(bucket).await?.into_iter().rev() {
        match RestorePoint::read(bucket, time_ms).await {
            Ok(point) if point.catalog.sequence.is_some() => return Ok(Some(point)),
            // A damaged restore point must not prevent all later ones.
            Ok(_) | Err(BucketError::NotFound | BucketError::Denied(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}
