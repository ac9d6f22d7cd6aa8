//! `cluster.json`: which cluster may write below a prefix, and what it was restored or copied from.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use milena_records::deletion;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::store;
use crate::bucket::{Bucket, BucketError, OWNER_OBJECT, Version};

const NAME: &str = "cluster.json";
/// The folders that a cluster writes to, relative to its bucket prefix.
const FOLDERS: [&str; 3] = ["topics", store::FOLDER, crate::pack::FOLDER];
const MAX_CONCURRENT_DELETIONS: usize = 16;

/// The content of `cluster.json`, which names the cluster that owns a bucket prefix. The first claim written
/// wins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Claim {
    /// Kafka cluster ID.
    pub cluster_id: String,
    /// The name of the KafkaCluster that owns the prefix. The cluster ID alone is not enough, because a
    /// copied KafkaCluster resource has the same ID. Empty in standalone mode.
    #[serde(default)]
    pub name: String,
    /// The UIDs of the cluster's custom resources, starting with the KafkaCluster. They distinguish the
    /// cluster from one restored from a Kubernetes backup, which has the same cluster ID and possibly the
    /// same name, but new UIDs. Empty in standalone mode.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uids: Vec<String>,
    /// A random value that changes when a cluster takes the prefix over, for example after an administrator
    /// has deleted `cluster.json`. The change invalidates the previous ownership token in `owner.json`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<Uuid>,
    /// What this cluster was restored or copied from: the other cluster's bucket, the restore point and the
    /// topics. `None` if this cluster started empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub beginning: Option<RestorePlan>,
}

/// What a cluster is restored or copied from. It is stored in `cluster.json`, so that all brokers use the
/// same plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestorePlan {
    /// The bucket URL of the origin: the cluster that this one is restored or copied from.
    pub url: String,
    /// Whether this cluster is a disposable copy of another cluster (`--copy-of`). Deleting a copy also
    /// deletes its objects in the bucket.
    pub is_copy: bool,
    /// The time of the restore point from which topics, configs, ACLs and offsets are restored, in
    /// milliseconds since the Unix epoch.
    pub catalog_ms: i64,
    /// The time up to which records are restored; `None` for all records.
    pub until_ms: Option<i64>,
    /// The topics to restore, by name.
    pub topics: BTreeMap<String, RestoredTopic>,
    /// Whether the restore is complete, so that clients may connect.
    pub done: bool,
    /// Warnings about data that cannot be restored. Each warning names the affected topics.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The topics that cannot be restored in full, because records are missing from the original cluster's
    /// bucket.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub incomplete: BTreeSet<String>,
}

/// A topic that starts with the records of a topic in the origin, the cluster that this one is restored or
/// copied from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoredTopic {
    /// The topic's ID in the cluster that it is restored or copied from.
    pub origin_id: Uuid,
    /// The topic's partition count in the cluster that it is restored or copied from.
    pub partitions: i32,
    /// Whether the topic used tiered storage in the original cluster, so that its records are in that
    /// cluster's bucket.
    pub tiered: bool,
    /// The topic's ID in this cluster, set when the restore completes. A later topic with the same name has
    /// another ID, and so does not get the restored records.
    pub id: Option<Uuid>,
    /// Sequence number of the consistent restore point (a snapshot of all partitions at the same instant)
    /// from which the topic's records are restored. If `None`, they are restored from the partition manifests
    /// in the original cluster's bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<u64>,
    /// The partitions that were never written to, in ascending order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub empty: Vec<i32>,
}

impl Claim {
    /// Reads `cluster.json`, which names the prefix's owner, if it exists.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub async fn read(bucket: &Bucket) -> Result<Option<(Claim, Version)>, BucketError> {
        let (bytes, version) = match bucket.get(NAME).await {
            Err(BucketError::NotFound) => return Ok(None),
            got => got?,
        };
        let claim = serde_json::from_slice(&bytes).map_err(|error| {
            BucketError::Denied(format!(
                "{}/{NAME} is damaged or was not written by Milena ({error}). If only this cluster uses the \
                 prefix, delete the object. Otherwise, use another prefix",
                bucket.location()
            ))
        })?;
        Ok(Some((claim, version)))
    }

    /// Writes `cluster.json`, provided that the existing object has version `was`. If `was` is `None`, the
    /// object must not exist yet.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub async fn write(&self, bucket: &Bucket, was: Option<&Version>) -> Result<(), BucketError> {
        bucket.put_if(NAME, self.encode()?, was).await.map(drop)
    }

    /// Checks that the bucket enforces conditional writes, by attempting writes to `cluster.json` that it
    /// must reject. That object must currently hold this claim.
    ///
    /// # Errors
    /// See [`Bucket::check_conditions`].
    pub async fn check_conditions(&self, bucket: &Bucket) -> Result<(), BucketError> {
        bucket.check_conditions(NAME, self.encode()?).await
    }

    /// Tests whether the failures that [`Bucket::trouble`] reports have ended. Otherwise each is reported
    /// until the next request of its kind, which may be a day away. `self` must be the stored claim.
    pub async fn probe_failures(self, bucket: Bucket) {
        if let Ok(bytes) = self.encode() {
            bucket.probe_failures(NAME, bytes).await;
        }
    }

    fn encode(&self) -> Result<Bytes, BucketError> {
        serde_json::to_vec(self).map(Bytes::from).map_err(|error| BucketError::Denied(error.to_string()))
    }

    /// Returns whether two versions of `cluster.json` have the same cluster ID and KafkaCluster name, as
    /// those of a cluster and of its restored backup do.
    pub fn has_same_names(&self, other: &Claim) -> bool {
        self.cluster_id == other.cluster_id && self.name == other.name
    }

    /// Returns whether this claim (`cluster.json`) names the same cluster as `own`, the claim that the
    /// caller's cluster would write.
    pub fn belongs_to(&self, own: &Claim) -> bool {
        self.has_same_names(own)
            && (self.uids.is_empty() || self.uids.iter().any(|uid| own.uids.contains(uid)))
    }

    /// Returns whether the cluster is a disposable copy of another cluster (`--copy-of`).
    pub fn is_copy(&self) -> bool {
        self.beginning.as_ref().is_some_and(|beginning| beginning.is_copy)
    }

    /// Returns whether a restore is in progress, so that clients must wait.
    pub fn is_restoring(&self) -> bool {
        self.beginning.as_ref().is_some_and(|beginning| !beginning.done)
    }

    /// Checks that a new disposable copy (`--copy-of`) can use the prefix. Rejects a prefix that already has
    /// objects in the folders that a cluster uses, because deleting the copy would delete them.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub async fn check_unused(bucket: &Bucket) -> Result<(), BucketError> {
        let folders = bucket.folders("").await?;
        for folder in FOLDERS {
            // On a file system, a deleted copy may have left empty directories.
            if folders.iter().any(|there| there == folder) && !bucket.list(folder).await?.is_empty() {
                return Err(BucketError::Denied(format!(
                    "{}/{folder} already exists: a copy needs a prefix that nothing else uses",
                    bucket.location()
                )));
            }
        }
        Ok(())
    }
}

/// Deletes the objects that a disposable copy of a cluster (`--copy-of`) wrote below its prefix, and returns
/// their number.
///
/// `own` is the calling broker's cached content of `cluster.json`. It identifies the prefix's owner if
/// another broker of the same cluster has already deleted `cluster.json` from the bucket.
///
/// # Errors
/// See [`BucketError`]. [`BucketError::Denied`] if the prefix does not belong to that copy.
pub async fn delete_copy(bucket: &Bucket, own: Option<&Claim>) -> Result<usize, BucketError> {
    let (there, url) = (Claim::read(bucket).await?.map(|(claim, _)| claim), bucket.location());
    match there.as_ref().or(own) {
        None => return Err(BucketError::Denied(format!("no cluster has written to {url}"))),
        Some(claim)
            if !deletion::may_delete_prefix(
                claim.is_copy(),
                own.is_some_and(|own| !claim.belongs_to(own)),
            ) =>
        {
            let which = if own.is_some() { "another cluster" } else { "a cluster that is not a copy" };
            return Err(BucketError::Denied(format!("{url} belongs to {which}: nothing was deleted")));
        }
        Some(_) => {}
    }
    let mut count = usize::from(there.is_some());
    for folder in FOLDERS {
        let names: Vec<String> = bucket.list(folder).await?.into_iter().map(|entry| entry.name).collect();
        if let Some(name) = names.iter().find(|name| name.ends_with(NAME)) {
            return Err(BucketError::Denied(format!(
                "cannot delete the disposable copy's objects: another cluster's prefix is nested inside its \
                 prefix, at {url}/{name}"
            )));
        }
        count += names.len();
        let deletions = stream::iter(names).map(|name| async move { bucket.delete(&name).await });
        deletions.buffer_unordered(MAX_CONCURRENT_DELETIONS).try_collect::<()>().await?;
    }
    let carried = bucket.list_transport_objects().await?;
    count += carried.len();
    let deletions = stream::iter(carried).map(|id| bucket.delete_transport_object(id));
    deletions.buffer_unordered(MAX_CONCURRENT_DELETIONS).try_collect::<()>().await?;
    bucket.delete(OWNER_OBJECT).await?;
    // `cluster.json` is deleted last, so that an interrupted deletion can be retried.
    bucket.delete(NAME).await.map(|()| count)
}
