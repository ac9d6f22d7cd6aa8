//! Where the cluster's state lives and what decides on it: one trait, two implementations. In Kubernetes the
//! objects are in the API server and the operator decides (`milena-control-kubernetes`);
//! embedded, they are files and this process decides.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::{StreamExt as _, future::BoxFuture, stream};
use kafka_protocol::ResponseError;
use milena_crds::{
    KafkaMirror, KafkaUserSpec,
    elections::Wish,
    mirror::Serving,
    moves::Moves,
    names,
    partition::{PartitionKey, PartitionState, RemoteChange},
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

pub use lineage::Lineage;
pub use mirrored::{Mirrored, Origin};
pub use spelling::check_spelling;

pub mod assembler;
pub mod cluster;
pub mod embedded;
mod lineage;
pub mod listeners;
pub mod mirrored;
pub mod mirrors;
pub mod private_file;
pub mod quotas;
mod spelling;
pub mod users;
pub mod wanted;

/// So many topics are on their way to the API server at a time.
const TOPICS_AT_ONCE: usize = 32;

/// What a broker needs from the control plane.
///
/// Changes are requests: they are done once the image shows them. Nothing here is on the path of a record.
pub trait ControlPlane: Send + Sync {
    /// The newest picture of the cluster, and a signal at each change.
    fn image(&self) -> watch::Receiver<Arc<ClusterImage>>;

    /// Waits until [`ControlPlane::image`] contains every change within `scope` that was stored before this call. The caller sets
    /// the deadline. The default suits a control plane that publishes each image before it confirms a change.
    fn catch_up<'a>(&'a self, _scope: Scope<'a>) -> BoxFuture<'a, Result<(), Refusal>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// The listeners that a broker is to serve, and a signal at each change.
    fn listeners(&self, broker: i32) -> watch::Receiver<WantedListeners>;

    /// Makes a KafkaTopic object. The answer is its topic id.
    fn create_topic(&self, topic: NewTopic) -> BoxFuture<'_, Result<Uuid, Refusal>>;

    /// Makes many, and answers for each in order.
    fn create_topics(&self, topics: Vec<NewTopic>) -> BoxFuture<'_, Vec<Result<Uuid, Refusal>>> {
        let made: Vec<_> = topics.into_iter().map(|topic| self.create_topic(topic)).collect();
        Box::pin(stream::iter(made).buffered(TOPICS_AT_ONCE).collect())
    }

    /// Raises the number of partitions of a topic to `count`. `assignment`: the replicas of the new ones; empty where the
    /// control plane is to choose.
    fn grow_topic(&self, name: &str, count: i32, assignment: Moves) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Sets (some) or resets (none) topic settings; settings that are not named stay.
    fn alter_topic(&self, name: &str, changes: ConfigChanges) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Makes a topic that exists a mirror's. It keeps its id and its records.
    fn give_to_mirror(&self, topic: Uuid, mirrored: Mirrored) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Writes a whole KafkaUser of this cluster, or deletes it (none).
    fn put_user(&self, object: &str, spec: Option<KafkaUserSpec>) -> BoxFuture<'_, Result<(), Refusal>>;

    /// The KafkaMirrors of this cluster with their status, without `spec.source.config`.
    fn mirrors(&self) -> BoxFuture<'_, Result<Vec<KafkaMirror>, Refusal>>;

    /// Says which cluster is to serve a mirror's topics, and whether a cut may do without the source.
    fn set_serving(
        &self,
        mirror: &str,
        serving: Serving,
        without_source: bool,
    ) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Sets (some) or resets (none) settings of one broker, or of all where none is named; settings that are not named stay.
    fn alter_brokers(
        &self,
        broker: Option<i32>,
        changes: ConfigChanges,
    ) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Sets (some) or resets (none) settings of one group, which need not be there; settings that are not named stay.
    fn alter_group(&self, group: &str, changes: ConfigChanges) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Changes what a user may do, `*` being everybody. Rules that are there already, or are not, are no error.
    fn alter_acls(&self, user: &str, changes: AclChanges) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Sets (some) or takes away (none) quotas; those that are not named stay.
    fn alter_quotas(&self, entity: QuotaEntity, changes: QuotaChanges) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Changes what a user's passwords are checked against.
    fn alter_credentials(&self, user: &str, edit: CredentialEdit) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Has partitions of a topic moved to the replicas that are named for them (KIP-455). `replicas`: what the topic asks
    /// for from then on of each partition, where that changes.
    fn reassign(&self, name: &str, moves: Moves, replicas: Option<i32>)
    -> BoxFuture<'_, Result<(), Refusal>>;

    /// Changes the in-sync replicas of partitions that this broker leads, each by compare-and-swap on the state that its
    /// change names (rule 1). Answers how each attempt has ended, by its place among `changes`, as soon as it is known.
    fn change_isr<'a>(&'a self, changes: Vec<IsrChange>, answered: Answered<'a>) -> BoxFuture<'a, ()>;

    /// Records whether partitions that this broker leads have records in the bucket (rule 18). Changes from a former leader
    /// are ignored, so a change counts only once the image shows it. The default refuses, so no segment is uploaded and none
    /// leaves the disks.
    fn change_remote(&self, _changes: Vec<RemoteChange>) -> BoxFuture<'_, Result<(), Refusal>> {
        let message = "This control plane cannot record which partitions have records in the bucket.";
        Box::pin(std::future::ready(Err(Refusal::new(ResponseError::PolicyViolation, message))))
    }

    /// Asks for elections in a topic: held where they are possible, in the leader epochs that they name.
    fn elect_leaders(&self, topic: Uuid, wishes: Vec<Wish>) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Says which partitions a broker cannot serve, because their log directory is out of service or their logs cannot
    /// be opened: others may lead them.
    fn cannot_serve(&self, broker: i32, partitions: BTreeSet<PartitionKey>);

    /// Says how many bytes replicas that are being added lack of what a broker leads. It is told when there is something
    /// to tell anyway.
    fn lacks(&self, _broker: i32, _bytes: u64) {}

    /// Says how this broker fares with its bucket: `Ready`, or `Reason: message`.
    fn report_object_storage(&self, _state: String) {}

    /// Publishes this broker's bucket ownership tokens to the other brokers, which find them in [`Lineage::owner_tokens`].
    fn share_owner_tokens(&self, _tokens: Vec<Uuid>) {}

    /// Says that a deleted topic is not to be kept any longer: this broker's disk needs the room. `uid`: of the KafkaTopic
    /// whose deletion it was.
    fn delete_for_good(&self, _topic: Uuid, _uid: Uuid) {}

    /// The newest state of a partition that this broker has seen and acted on, or been about to (rule 13).
    fn remembered(&self, key: &PartitionKey) -> Option<PartitionState> {
        self.image().borrow().topic_by_id(key.topic_id)?.partition(key.partition).cloned()
    }

    /// Topics that went without their deletion being recorded, as this broker knew them last.
    fn missing_topics(&self) -> Vec<Arc<Topic>> {
        Vec::new()
    }

    /// Returns whether one of the [`ControlPlane::missing_topics`] was soft-deleted when this broker last saw it.
    fn was_soft_deleted(&self, _topic: Uuid) -> bool {
        false
    }

    /// The leader epoch in which an earlier life of this broker led a partition last, as far as its log may not know; -1 for
    /// none. Where it leads in that epoch again, what it proposed then may be on its way (rule 10).
    fn led_before(&self, _key: &PartitionKey) -> i32 {
        -1
    }

    /// Whether the newest state that was seen is where the next start finds it; where not, a stop is not in order
    /// (rule 13).
    fn is_remembered(&self) -> bool {
        true
    }

    /// Deletes the KafkaTopic object of that topic, and no other that took its name since.
    fn delete_topic(&self, id: Uuid) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Deletes the KafkaTopic like [`ControlPlane::delete_topic`], but keeps the topic restorable for
    /// `milena.deleted.topics.retention.ms` (rule 12).
    fn soft_delete_topic(&self, _id: Uuid) -> BoxFuture<'_, Result<(), Refusal>> {
        let refusal = Refusal::new(ResponseError::PolicyViolation, "This cluster cannot soft-delete topics.");
        Box::pin(std::future::ready(Err(refusal)))
    }
}

/// The part of the metadata that [`ControlPlane::catch_up`] brings up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope<'a> {
    /// Which topics exist, and the states of their partitions.
    Topics,
    /// The same, and the config of the topic with this name.
    TopicConfig(&'a str),
    /// The configs of brokers and groups.
    ClusterConfig,
    /// Users with their ACLs and credentials.
    Users,
}

/// A leader's change of one partition.
#[derive(Clone, Debug)]
pub struct IsrChange {
    /// The partition.
    pub key: PartitionKey,
    /// Its state before and after.
    pub change: Change,
}

/// Is told how the attempt has ended at one of several changes, by its place among them.
pub type Answered<'a> = Box<dyn FnMut(usize, Outcome) + Send + 'a>;

/// Settings to set or, where there is no value, to reset to their default.
pub type ConfigChanges = BTreeMap<String, Option<String>>;

/// A topic as a client asks for it, checked against the settings' table.
#[derive(Clone, Debug)]
pub struct NewTopic {
    /// Kafka's name.
    pub name: String,
    /// Number of partitions, 1 or more.
    pub partitions: i32,
    /// Replicas of each partition, 1 or more; none: the cluster's default.
    pub replicas: Option<i32>,
    /// The replicas of each partition; empty where the control plane is to choose.
    pub assignment: Moves,
    /// Settings that differ from the defaults.
    pub config: Config,
    /// The deleted topic that comes back by it, with all that it had.
    pub earlier: Option<Earlier>,
    /// Where it follows a topic of another cluster.
    pub mirrored: Option<Mirrored>,
}

/// A deleted topic that is to come back.
#[derive(Clone, Debug)]
pub struct Earlier {
    /// Its id.
    pub id: Uuid,
    /// The id of the topic whose place it takes.
    pub replaces: Option<Uuid>,
    /// The name of its KafkaTopic, where that may be the same again.
    pub object: Option<String>,
    /// What its KafkaTopic has to say, its id among that.
    pub annotations: BTreeMap<String, String>,
}

impl NewTopic {
    /// What its KafkaTopic tells the operator beside its spec.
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

/// Why a request was not carried out: Kafka's error and a message for the client.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// Kafka's error code.
    pub code: ResponseError,
    /// What was wrong, with the wrong value.
    pub message: String,
}

impl Refusal {
    /// A refusal with that code and message.
    pub fn new(code: ResponseError, message: impl Into<String>) -> Refusal {
        Refusal { code, message: message.into() }
    }
}
