//! The broker's interface to the control plane, which stores the cluster's state and makes decisions about
//! it.
//!
//! - [`ControlPlane`] is the interface. In Kubernetes (`milena-control-kubernetes`), objects are in the API
//!   server and the operator decides. In standalone mode (`milena-standalone`), they are files and this
//!   process decides.
//! - [`cluster::ClusterImage`] is an immutable snapshot of the metadata, which [`assembler::Assembler`]
//!   builds from the objects.
//!
//! A change has taken effect only once an image shows it. Partition states change only by compare-and-swap
//! (safety rule 1), and data is removed only after its deletion is recorded (safety rule 12).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::{StreamExt as _, future::BoxFuture, stream};
use kafka_protocol::ResponseError;
use milena_crds::{
    KafkaMirror, KafkaUserSpec,
    elections::ElectionRequest,
    mirror::Serving,
    moves::Moves,
    names,
    partition::{PartitionKey, PartitionState, RemoteChange},
    rollback::{RollbackCondition, RollbackReport},
    settings::Config,
};
use milena_replication::{Change, Outcome};
use tokio::sync::watch;
use uuid::Uuid;

use crate::{
    cluster::{ClusterImage, Topic},
    listeners::WantedListeners,
    quotas::{QuotaChanges, QuotaEntity},
    users::{AclChanges, CredentialEdit},
};

pub use case_collision::check_case_collision;
pub use lineage::Lineage;
pub use mirrored::{Mirrored, Origin};

pub mod assembler;
mod case_collision;
pub mod cluster;
mod lineage;
pub mod listeners;
pub mod mirrored;
pub mod mirrors;
pub mod partition_requests;
pub mod private_file;
pub mod quotas;
pub mod users;

/// Maximum number of topics that are created concurrently.
const MAX_CONCURRENT_CREATIONS: usize = 32;

/// What a broker needs from the control plane.
///
/// A method that changes something only requests the change. The change has taken effect once the metadata
/// image ([`ControlPlane::image`]) shows it. No method is on the produce or fetch path.
pub trait ControlPlane: Send + Sync {
    /// Subscribes to the metadata image.
    fn image(&self) -> watch::Receiver<Arc<ClusterImage>>;

    /// Waits until [`ControlPlane::image`] contains every change within `scope` that was stored before this call. The caller sets
    /// the deadline. The default suits a control plane that publishes each image before it confirms a change.
    fn catch_up<'a>(&'a self, _scope: Scope<'a>) -> BoxFuture<'a, Result<(), Refusal>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Subscribes to the listeners that a broker should serve.
    fn listeners(&self, broker: i32) -> watch::Receiver<WantedListeners>;

    /// Creates a KafkaTopic and returns its topic id.
    fn create_topic(&self, topic: NewTopic) -> BoxFuture<'_, Result<Uuid, Refusal>>;

    /// Creates several topics and returns the results in order.
    fn create_topics(&self, topics: Vec<NewTopic>) -> BoxFuture<'_, Vec<Result<Uuid, Refusal>>> {
        let made: Vec<_> = topics.into_iter().map(|topic| self.create_topic(topic)).collect();
        Box::pin(stream::iter(made).buffered(MAX_CONCURRENT_CREATIONS).collect())
    }

    /// Raises a topic's partition count to `count`. `assignment` has the replicas of the new partitions, or
    /// is empty to let the control plane choose.
    fn grow_topic(&self, name: &str, count: i32, assignment: Moves) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Sets (`Some`) or resets (`None`) topic config keys. Other keys are unchanged.
    fn alter_topic(&self, name: &str, changes: ConfigChanges) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Assigns an existing topic to a mirror. It keeps its id and records.
    fn give_to_mirror(&self, topic: Uuid, mirrored: Mirrored) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Replaces a KafkaUser of this cluster, or deletes it if `spec` is `None`.
    fn put_user(&self, object: &str, spec: Option<KafkaUserSpec>) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Returns this cluster's KafkaMirrors with their status, without `spec.source.config`.
    fn mirrors(&self) -> BoxFuture<'_, Result<Vec<KafkaMirror>, Refusal>>;

    /// Returns access to the cluster's KafkaConnectors, which exist only in Kubernetes.
    fn connectors(&self) -> Option<&dyn Connectors> {
        None
    }

    /// Sets which cluster should serve a mirror's topics, and whether a cutover may proceed without the
    /// source.
    fn set_serving(
        &self,
        mirror: &str,
        serving: Serving,
        without_source: bool,
    ) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Sets (`Some`) or resets (`None`) config keys of one broker, or of all if `broker` is `None`. Other
    /// keys are unchanged.
    fn alter_brokers(
        &self,
        broker: Option<i32>,
        changes: ConfigChanges,
    ) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Sets (`Some`) or resets (`None`) config keys of a group, which need not exist. Other keys are
    /// unchanged.
    fn alter_group(&self, group: &str, changes: ConfigChanges) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Changes a user's ACLs, where `*` means all users. Adding an existing ACL or removing a missing one
    /// succeeds.
    fn alter_acls(&self, user: &str, changes: AclChanges) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Sets (`Some`) or removes (`None`) quotas. Other quotas are unchanged.
    fn alter_quotas(&self, entity: QuotaEntity, changes: QuotaChanges) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Changes a user's SCRAM credentials.
    fn alter_credentials(&self, user: &str, edit: CredentialEdit) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Reassigns partitions of a topic (KIP-455). `replicas` is the topic's new replication factor, if it
    /// changes.
    fn reassign(&self, name: &str, moves: Moves, replicas: Option<i32>)
    -> BoxFuture<'_, Result<(), Refusal>>;

    /// Changes the ISRs of partitions that this broker leads, each by compare-and-swap (safety rule 1). Calls
    /// `on_outcome` with each change's index and outcome as soon as it is known.
    fn change_isr<'a>(
        &'a self,
        changes: Vec<IsrChange>,
        on_outcome: OutcomeCallback<'a>,
    ) -> BoxFuture<'a, ()>;

    /// Waits until a write that changes nothing has passed the same queues and checks as [`ControlPlane::change_isr`].
    /// The default suits a control plane whose writes are never slow.
    fn dry_run_write(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Records whether partitions that this broker leads have records in the bucket (safety rule 18).
    ///
    /// The control plane ignores a change if this broker is no longer the partition's leader. So the caller
    /// must wait until the metadata image shows the change. The default implementation always fails, so that
    /// no segment is uploaded or moved off the local disks.
    fn change_remote(&self, _changes: Vec<RemoteChange>) -> BoxFuture<'_, Result<(), Refusal>> {
        let message = "This control plane cannot record which partitions have records in object storage.";
        Box::pin(std::future::ready(Err(Refusal::new(ResponseError::PolicyViolation, message))))
    }

    /// Requests leader elections for partitions of a topic. An election is skipped if it is not possible, or
    /// if its request names a leader epoch that is no longer current.
    fn elect_leaders(
        &self,
        topic: Uuid,
        requests: Vec<ElectionRequest>,
    ) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Reports the partitions that a broker cannot serve because of an offline log directory or a log that
    /// cannot be opened, so that other brokers can lead them.
    fn cannot_serve(&self, broker: i32, partitions: BTreeSet<PartitionKey>);

    /// Reports how many bytes this broker still has to send to the new replicas of reassignments. In
    /// Kubernetes, the value is published with the next renewal of the broker's Lease.
    fn lacks(&self, _broker: i32, _bytes: u64) {}

    /// Reports this broker's object storage state: `Ready`, or `Reason: message`.
    fn report_object_storage(&self, _state: String) {}

    /// Like [`Self::report_object_storage`], for a problem that keeps this broker from opening its logs. The
    /// broker gets no partitions until it calls that method again.
    fn report_blocked_startup(&self, state: String) {
        self.report_object_storage(state);
    }

    /// Reports that a broker may hold batches with unchecked timestamps, which removes
    /// [`cluster::CHECKED_TIMESTAMPS`] from its features.
    fn report_unchecked_timestamps(&self, broker: i32);

    /// Reports this broker's damaged records to the operator, as `Reason: message`.
    fn report_damage(&self, _damage: Option<String>) {}

    /// Publishes this broker's tokens that prove the cluster's ownership of its bucket prefix. Other brokers
    /// find them in [`Lineage::owner_tokens`].
    fn share_owner_tokens(&self, _tokens: Vec<Uuid>) {}

    /// Purges a soft-deleted topic because this broker needs the disk space. `uid` identifies the deleted
    /// KafkaTopic.
    fn delete_for_good(&self, _topic: Uuid, _uid: Uuid) {}

    /// Returns the newest state of a partition that this broker has acted on or was about to act on. After an
    /// etcd restore, it can be newer than the state in the API server (safety rule 13).
    fn remembered(&self, key: &PartitionKey) -> Option<PartitionState> {
        self.image().borrow().topic_by_id(key.topic_id)?.partition(key.partition).cloned()
    }

    /// Returns whether a partition that the metadata image lacks may come back, because only its state was lost.
    fn expects_partition(&self, _topic: &str, _index: i32) -> bool {
        false
    }

    /// Returns the last known state of topics that disappeared without a recorded deletion.
    fn missing_topics(&self) -> Vec<Arc<Topic>> {
        Vec::new()
    }

    /// Returns whether one of the [`ControlPlane::missing_topics`] was soft-deleted when this broker last saw it.
    fn was_soft_deleted(&self, _topic: Uuid) -> bool {
        false
    }

    /// Returns the operator's explanation while it refuses the KafkaCluster's spec.
    fn spec_refusal(&self) -> Option<String> {
        None
    }

    /// Returns how restored resources differ from the state that this broker last acted on (safety rule 25).
    fn rollback_report(&self) -> Arc<RollbackReport> {
        Arc::default()
    }

    /// Returns the conditions that describe [`ControlPlane::rollback_report`].
    fn rollback_conditions(&self) -> Vec<RollbackCondition> {
        Vec::new()
    }

    /// Returns the last leader epoch in which this broker led the partition before it restarted, or -1. The
    /// log may not show that epoch. If the broker leads in the same epoch again, ISR changes that it proposed
    /// before the restart may still be in flight (safety rule 10).
    fn led_before(&self, _key: &PartitionKey) -> i32 {
        -1
    }

    /// Returns whether this broker has saved the newest cluster metadata to disk for its next start. If it
    /// has not, it must not mark its shutdown as clean (safety rule 13).
    fn is_remembered(&self) -> bool {
        true
    }

    /// Deletes the KafkaTopic with this topic id, but not a newer one with the same name.
    fn delete_topic(&self, id: Uuid) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Deletes the KafkaTopic like [`ControlPlane::delete_topic`], but keeps the topic restorable for
    /// `milena.deleted.topics.retention.ms` (safety rule 12).
    fn soft_delete_topic(&self, _id: Uuid) -> BoxFuture<'_, Result<(), Refusal>> {
        let refusal = Refusal::new(ResponseError::PolicyViolation, "This cluster cannot soft-delete topics.");
        Box::pin(std::future::ready(Err(refusal)))
    }
}

/// The part of the metadata that [`ControlPlane::catch_up`] brings up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope<'a> {
    /// The list of topics, and the states of their partitions.
    Topics,
    /// Everything in `Topics`, plus the config of the topic with this name.
    TopicConfig(&'a str),
    /// The configs of brokers and groups.
    ClusterConfig,
    /// Users with their ACLs and credentials.
    Users,
}

/// A leader's change of one partition's ISR.
#[derive(Clone, Debug)]
pub struct IsrChange {
    /// The partition.
    pub key: PartitionKey,
    /// The partition's state before and after the change.
    pub change: Change,
}

/// A callback that receives the index and outcome of each change.
pub type OutcomeCallback<'a> = Box<dyn FnMut(usize, Outcome) + Send + 'a>;

/// Config keys to set or, if the value is `None`, to reset to their default.
pub type ConfigChanges = BTreeMap<String, Option<String>>;

/// A validated request to create a topic.
#[derive(Clone, Debug)]
pub struct NewTopic {
    /// Kafka topic name.
    pub name: String,
    /// Number of partitions, 1 or more.
    pub partitions: i32,
    /// Replication factor, 1 or more, or `None` for the cluster's default.
    pub replicas: Option<i32>,
    /// Replicas by partition. If empty, the control plane chooses them.
    pub assignment: Moves,
    /// Topic config overrides.
    pub config: Config,
    /// The soft-deleted topic to restore, if any.
    pub earlier: Option<TopicRestore>,
    /// The source topic, if this topic is mirrored.
    pub mirrored: Option<Mirrored>,
}

/// A soft-deleted topic to restore.
#[derive(Clone, Debug)]
pub struct TopicRestore {
    /// Topic id.
    pub id: Uuid,
    /// Id of the existing topic that the restored topic replaces, if any.
    pub replaces: Option<Uuid>,
    /// `metadata.name` of the deleted KafkaTopic, which the new KafkaTopic reuses. `None` if the topic is
    /// restored under a different topic name.
    pub object: Option<String>,
    /// Annotations to put on the restored topic's KafkaTopic. They include the annotation that holds the
    /// topic id.
    pub annotations: BTreeMap<String, String>,
}

impl NewTopic {
    /// Returns the annotations for the topic's KafkaTopic.
    pub fn annotations(&self) -> Option<BTreeMap<String, String>> {
        if let Some(earlier) = &self.earlier {
            return Some(earlier.annotations.clone());
        }
        if let Some(mirrored) = &self.mirrored {
            return Some(mirrored.annotations());
        }
        let assignment = (!self.assignment.0.is_empty()).then(|| self.assignment.to_string())?;
        Some([(names::ASSIGN.to_owned(), assignment)].into())
    }
}

/// A rejected request: a Kafka error code and a message for the client.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// Kafka's error code.
    pub code: ResponseError,
    /// Description of the problem, including the offending value.
    pub message: String,
}

impl Refusal {
    /// Creates a refusal.
    pub fn new(code: ResponseError, message: impl Into<String>) -> Refusal {
        Refusal { code, message: message.into() }
    }
}

/// The KafkaConnectors of the KafkaConnects that use this cluster and are in its namespace.
pub trait Connectors: Send + Sync {
    /// Lists the connectors.
    fn list(&self) -> BoxFuture<'_, Result<Vec<milena_crds::KafkaConnector>, Refusal>>;

    /// Asks the operator to restart a connector and its tasks.
    fn restart<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Refusal>>;
}
