//! What request handlers need to know about the broker's object storage.

use std::any::Any;

use futures::future::BoxFuture;
use milena_archive::bucket::Bucket;
use milena_reasons::BrokerCondition;
use uuid::Uuid;

/// The broker's object storage, which `milena-archive-io` implements and hands to the [`Node`](super::Node).
pub trait ObjectStorage: Any + Send + Sync {
    /// Returns whether a restore from object storage is still re-creating topics and committed offsets, so
    /// that clients must wait.
    fn is_restoring(&self) -> bool;

    /// Returns the `ObjectStorage` status condition if this broker has a problem with object storage, and
    /// `None` otherwise.
    fn condition(&self) -> Option<BrokerCondition>;

    /// Returns the topic in another cluster that a restored topic gets its first records from.
    fn origin_of(&self, name: &str, id: Uuid) -> Option<OriginTopic>;

    /// Returns whether the cluster is a disposable copy of another cluster (`--copy-of`).
    fn is_copy(&self) -> bool;

    /// Deletes the objects that a disposable cluster (`--copy-of`) wrote to the bucket. Call this after the
    /// broker has stopped.
    fn delete_copy(&self) -> BoxFuture<'_, ()>;
}

/// The topic in another cluster from which a restored or copied topic gets its first records.
pub struct OriginTopic {
    /// The other cluster's bucket prefix, opened read-only.
    pub bucket: Bucket,
    /// The topic ID in the other cluster.
    pub id: Uuid,
    /// The topic's partition count in the other cluster.
    pub partitions: i32,
    /// The time up to which records are restored, in milliseconds since the Unix epoch; `None` for all
    /// records.
    pub moment_ms: Option<i64>,
    /// Sequence number of the restore point to restore, if that restore point is a consistent snapshot of the
    /// cluster. If it is set, it determines which records are restored, instead of `moment_ms`.
    pub sequence: Option<u64>,
}

/// A node's bucket and the [`ObjectStorage`] that manages it.
pub struct StorageHandle {
    /// The bucket. Writes succeed only while this cluster owns the prefix.
    pub bucket: Bucket,
    storage: Box<dyn ObjectStorage>,
}

impl StorageHandle {
    /// Wraps the `storage` that manages `bucket`.
    pub fn new(bucket: Bucket, storage: impl ObjectStorage) -> StorageHandle {
        StorageHandle { bucket, storage: Box::new(storage) }
    }

    /// Returns the implementation if it is a `T`.
    pub fn downcast_ref<T: ObjectStorage>(&self) -> Option<&T> {
        let storage: &dyn Any = &*self.storage;
        storage.downcast_ref()
    }

    /// See [`ObjectStorage::is_restoring`].
    pub fn is_restoring(&self) -> bool {
        self.storage.is_restoring()
    }

    /// See [`ObjectStorage::condition`].
    pub fn condition(&self) -> Option<BrokerCondition> {
        self.storage.condition()
    }

    /// See [`ObjectStorage::is_copy`].
    pub fn is_copy(&self) -> bool {
        self.storage.is_copy()
    }

    /// See [`ObjectStorage::delete_copy`].
    pub async fn delete_copy(&self) {
        self.storage.delete_copy().await;
    }
}
