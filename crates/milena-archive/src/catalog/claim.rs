//! `cluster.json`: which cluster may write below a prefix, and what it began from.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::moments;
use crate::bucket::{Bucket, BucketError, OWNER_OBJECT, Version};

const NAME: &str = "cluster.json";
/// The folders below its prefix that a cluster writes to.
const FOLDERS: [&str; 2] = ["topics", moments::FOLDER];
const DELETIONS_AT_A_TIME: usize = 16;

/// A cluster's claim to a prefix. The first one that is written holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Claim {
    /// Kafka's cluster id.
    pub cluster_id: String,
    /// The name of the KafkaCluster, for a copied object brings the id along; empty without Kubernetes.
    #[serde(default)]
    pub name: String,
    /// The uid of the KafkaCluster, then those of other objects of it: a restored backup has the id, perhaps the name, and none
    /// of these. Empty without Kubernetes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uids: Vec<String>,
    /// A random value that changes when the claim is re-created or taken over, which voids the previous owner's token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<Uuid>,
    /// What the cluster began from, where it was not empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub beginning: Option<Beginning>,
}

/// What a cluster was restored from, or is a copy of. It is fixed here, so that all brokers go by the same.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Beginning {
    /// The other cluster's prefix.
    pub url: String,
    /// Whether this cluster is thrown away, with what it wrote.
    pub is_copy: bool,
    /// The moment that topics, settings, rights and offsets are taken from.
    pub catalog_ms: i64,
    /// Up to when records are taken; none: all that there are.
    pub until_ms: Option<i64>,
    /// The topics that are taken, by name.
    pub topics: BTreeMap<String, Borrowed>,
    /// Whether all of it is in place, so that clients may come.
    pub done: bool,
    /// What the restore cannot deliver. Each warning names its topics.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The topics whose records are no longer all in the origin's bucket.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub incomplete: BTreeSet<String>,
}

/// A topic that begins with the records of another cluster's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Borrowed {
    /// Its id there.
    pub origin_id: Uuid,
    /// How many partitions it has there.
    pub partitions: i32,
    /// Whether the bucket has its records.
    pub tiered: bool,
    /// Its id here, once the beginning is done: a topic that is made anew under its name begins empty.
    pub id: Option<Uuid>,
    /// Sequence number of the consistent cut that has its records. None: they come from the origin's manifests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<u64>,
    /// The partitions that were never written to, in ascending order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub empty: Vec<i32>,
}

impl Claim {
    /// The claim to a prefix, if there is one.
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
                "{}/{NAME} is not Milena's ({error}): use another prefix",
                bucket.location()
            ))
        })?;
        Ok(Some((claim, version)))
    }

    /// Writes it in the place of that version, or as the first one.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub async fn write(&self, bucket: &Bucket, was: Option<&Version>) -> Result<(), BucketError> {
        bucket.put_if(NAME, self.encode()?, was).await.map(drop)
    }

    /// As [`Bucket::check_conditions`], where this is the claim in the bucket.
    ///
    /// # Errors
    /// As there.
    pub async fn check_conditions(&self, bucket: &Bucket) -> Result<(), BucketError> {
        bucket.check_conditions(NAME, self.encode()?).await
    }

    fn encode(&self) -> Result<Bytes, BucketError> {
        serde_json::to_vec(self).map(Bytes::from).map_err(|error| BucketError::Denied(error.to_string()))
    }

    /// Whether both are of one cluster, or one is of a restored backup of the other's.
    pub fn has_same_names(&self, other: &Claim) -> bool {
        self.cluster_id == other.cluster_id && self.name == other.name
    }

    /// Whether it is the claim of the cluster that would write `own`.
    pub fn belongs_to(&self, own: &Claim) -> bool {
        self.has_same_names(own)
            && (self.uids.is_empty() || self.uids.iter().any(|uid| own.uids.contains(uid)))
    }

    /// Whether its cluster is a copy.
    pub fn is_copy(&self) -> bool {
        self.beginning.as_ref().is_some_and(|beginning| beginning.is_copy)
    }

    /// Whether clients have to wait yet.
    pub fn is_restoring(&self) -> bool {
        self.beginning.as_ref().is_some_and(|beginning| !beginning.done)
    }

    /// Refuses a prefix that has something where a cluster writes: a copy would delete that at its end.
    ///
    /// # Errors
    /// See [`BucketError`].
    pub async fn check_unused(bucket: &Bucket) -> Result<(), BucketError> {
        let folders = bucket.folders("").await?;
        for folder in FOLDERS {
            // Where folders are real, those of a deleted copy may have stayed without objects.
            if folders.iter().any(|there| there == folder) && !bucket.list(folder).await?.is_empty() {
                return Err(BucketError::Denied(format!(
                    "{}/{folder} is there already: a copy needs a prefix that nothing else uses",
                    bucket.location()
                )));
            }
        }
        Ok(())
    }
}

/// Deletes what a copy wrote below its prefix, and answers how many objects that were. `own`: the claim as a broker of the
/// copy knows it; another broker of it may have deleted the one in the bucket already.
///
/// # Errors
/// See [`BucketError`]; denied where the prefix is not that copy's.
pub async fn delete_copy(bucket: &Bucket, own: Option<&Claim>) -> Result<usize, BucketError> {
    let (there, url) = (Claim::read(bucket).await?.map(|(claim, _)| claim), bucket.location());
    match there.as_ref().or(own) {
        None => return Err(BucketError::Denied(format!("no cluster has written to {url}"))),
        Some(claim) if !claim.is_copy() || own.is_some_and(|own| !claim.belongs_to(own)) => {
            let which = if own.is_some() { "another cluster" } else { "a cluster that is no copy" };
            return Err(BucketError::Denied(format!("{url} belongs to {which}: nothing is deleted")));
        }
        Some(_) => {}
    }
    let mut count = usize::from(there.is_some());
    for folder in FOLDERS {
        let names: Vec<String> = bucket.list(folder).await?.into_iter().map(|entry| entry.name).collect();
        if let Some(name) = names.iter().find(|name| name.ends_with(NAME)) {
            return Err(BucketError::Denied(format!(
                "another cluster writes within the copy, at {url}/{name}"
            )));
        }
        count += names.len();
        let deletions = stream::iter(names).map(|name| async move { bucket.delete(&name).await });
        deletions.buffer_unordered(DELETIONS_AT_A_TIME).try_collect::<()>().await?;
    }
    bucket.delete(OWNER_OBJECT).await?;
    // Last, so that a deletion that was cut short can be repeated.
    bucket.delete(NAME).await.map(|()| count)
}
