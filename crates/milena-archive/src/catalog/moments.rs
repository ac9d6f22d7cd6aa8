//! Catalogs in the bucket: one object a moment, named by its time.

use std::collections::BTreeSet;

use bytes::Bytes;
use jiff::{Timestamp, civil::DateTime, tz::TimeZone};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::Catalog;
use crate::bucket::{Bucket, BucketError};

pub(super) const FOLDER: &str = "catalog";
/// Sorts as times do, and has no colon, which some file systems refuse.
const NAME: &str = "catalog/%Y%m%dT%H%M%S%.3fZ.json";
/// A release that must not read what a later one wrote knows by this. Fields that are only added leave it as it is.
const FORMAT: u32 = 1;
/// The first line is shorter, in bytes.
const MAX_SUMMARY: u64 = 1024;
const HOUR_MS: i64 = 60 * 60 * 1000;

/// What a list shows of a moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Summary {
    /// Its time, as `restoreFrom.moment` takes it.
    pub moment: String,
    /// How many topics there were.
    pub topics: usize,
    /// Those of them whose records go to the bucket.
    pub tiered_topics: usize,
    /// Partitions of all topics.
    pub partitions: i64,
    /// Groups with offsets.
    pub groups: usize,
    /// Users with rights or quotas.
    pub users: usize,
    /// See [`Catalog::sequence`].
    pub sequence: Option<u64>,
    format: u32,
}

/// A time in UTC, to the millisecond.
pub fn show_time(time_ms: i64) -> String {
    format!("{:.3}", Timestamp::from_millisecond(time_ms).unwrap_or_default())
}

pub(super) fn name_of(time_ms: i64) -> String {
    Timestamp::from_millisecond(time_ms).unwrap_or_default().strftime(NAME).to_string()
}

pub(super) fn time_of(name: &str) -> Option<i64> {
    let time = TimeZone::UTC.to_timestamp(DateTime::strptime(NAME, name).ok()?).ok()?;
    Some(time.as_millisecond())
}

fn parse_line<T: DeserializeOwned>(bytes: &[u8], line: usize, time_ms: i64) -> Result<T, BucketError> {
    let line = bytes.split(|byte| *byte == b'\n').nth(line).unwrap_or_default();
    serde_json::from_slice(line).map_err(|error| {
        BucketError::Denied(format!("{} is damaged ({error}): choose another moment", name_of(time_ms)))
    })
}

impl Catalog {
    /// Adds a moment to the bucket.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub async fn write(&self, bucket: &Bucket, time_ms: i64) -> Result<(), BucketError> {
        let summary = Summary {
            moment: show_time(time_ms),
            topics: self.topics.len(),
            tiered_topics: self.topics.values().filter(|topic| topic.tiered).count(),
            partitions: self.topics.values().map(|topic| i64::from(topic.partitions)).sum(),
            groups: self.groups.len(),
            users: self.users.len(),
            sequence: self.sequence,
            format: FORMAT,
        };
        let lines =
            serde_json::to_string(&summary).and_then(|first| Ok((first, serde_json::to_string(self)?)));
        let (first, second) = lines.map_err(|error| BucketError::Denied(error.to_string()))?;
        bucket.put(&name_of(time_ms), Bytes::from(format!("{first}\n{second}\n"))).await.map(drop)
    }

    /// The moment of exactly that time.
    ///
    /// # Errors
    /// See [`BucketError`]; denied where it is damaged, or of a later format.
    pub async fn read(bucket: &Bucket, time_ms: i64) -> Result<Catalog, BucketError> {
        let (bytes, _) = bucket.get(&name_of(time_ms)).await?;
        if parse_line::<Summary>(&bytes, 0, time_ms)?.format > FORMAT {
            return Err(BucketError::Denied(format!(
                "a later release wrote {}: use that one",
                name_of(time_ms)
            )));
        }
        parse_line(&bytes, 1, time_ms)
    }
}

/// Reads no more of a moment than a list shows.
///
/// # Errors
/// See [`BucketError`].
pub async fn read_summary(bucket: &Bucket, time_ms: i64) -> Result<Summary, BucketError> {
    parse_line(&bucket.get_range(&name_of(time_ms), 0..MAX_SUMMARY).await?, 0, time_ms)
}

/// Reads the sequence number of a restore point. Returns None if it has none, or is too damaged to be restored.
pub(super) async fn read_sequence(bucket: &Bucket, time_ms: i64) -> Result<Option<u64>, BucketError> {
    // The whole object, because a bucket rejects a range of an empty one.
    let (bytes, _) = bucket.get(&name_of(time_ms)).await?;
    Ok(parse_line::<Summary>(&bytes, 0, time_ms).ok().and_then(|summary| summary.sequence))
}

/// The times of all moments, the oldest first.
///
/// # Errors
/// See [`BucketError`].
pub async fn list_moments(bucket: &Bucket) -> Result<Vec<i64>, BucketError> {
    Ok(bucket.list(FOLDER).await?.iter().filter_map(|entry| time_of(&entry.name)).collect())
}

/// The time of the last moment that is not after `until_ms`.
///
/// # Errors
/// See [`BucketError`]; denied where there is none.
pub async fn find_moment(bucket: &Bucket, until_ms: Option<i64>) -> Result<i64, BucketError> {
    let (all, url) = (list_moments(bucket).await?, bucket.location());
    let found = all.iter().rfind(|time_ms| until_ms.is_none_or(|until_ms| **time_ms <= until_ms));
    found.copied().ok_or_else(|| {
        BucketError::Denied(match all.first() {
            Some(first) => format!("the first moment in {url} is {}: choose a later one", show_time(*first)),
            None => format!(
                "no cluster has written a moment to {url}: name that cluster's own URL, with its prefix"
            ),
        })
    })
}

/// Deletes moments that are not to be kept.
///
/// # Errors
/// See [`BucketError`].
pub async fn delete_old_moments(bucket: &Bucket, now_ms: i64, retention_ms: i64) -> Result<(), BucketError> {
    for time_ms in old_moments(&list_moments(bucket).await?, now_ms, retention_ms) {
        bucket.delete(&name_of(time_ms)).await?;
    }
    Ok(())
}

/// Returns the expired restore points. Within the retention, all of the last hour and the first of each earlier hour are kept.
/// The newest is always kept.
pub(super) fn old_moments(sorted: &[i64], now_ms: i64, retention_ms: i64) -> Vec<i64> {
    let Some((_, earlier)) = sorted.split_last() else { return Vec::new() };
    let mut hours = BTreeSet::new();
    let mut stays = |time_ms: i64| {
        let age_ms = now_ms.saturating_sub(time_ms);
        age_ms <= retention_ms && (age_ms <= HOUR_MS || hours.insert(time_ms.div_euclid(HOUR_MS)))
    };
    earlier.iter().copied().filter(|time_ms| !stays(*time_ms)).collect()
}
