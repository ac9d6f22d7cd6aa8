//! The KafkaCluster resource: brokers, their storage and their configuration.
// Clippy mistakes printer columns of the same type for duplicated attributes.
#![allow(clippy::duplicated_attributes)]

mod hibernation;
mod object_storage;
mod pod;
mod pools;
mod rest_api;
mod schema_registry;
mod upgrade;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    ConfigValue,
    balance::Balance,
    listeners::Listener,
    names,
    namespaces::Namespaces,
    topic::requests::CompletedRequests,
    user::{Authorization, SharedQuotas},
    zones::Zones,
};

pub use hibernation::Hibernation;
pub use object_storage::{ObjectStorage, Origin};
pub use pod::{PodOptions, PodPart};
pub use pools::Pool;
pub use rest_api::RestApi;
pub use schema_registry::SchemaRegistry;
pub use upgrade::{Upgrade, Window};

/// Maximum number of brokers in a KafkaCluster.
pub const MAX_BROKERS: i32 = 1000;
/// Maximum number of volumes per broker.
pub const MAX_VOLUMES: i32 = 16;

/// The desired state of a Kafka cluster.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "milena.dev",
    version = "v1alpha1",
    kind = "KafkaCluster",
    plural = "kafkaclusters",
    shortname = "kc",
    shortname = "mkc",
    category = "milena",
    namespaced,
    status = "KafkaClusterStatus",
    derive = "PartialEq",
    doc = "A Kafka cluster: brokers that Kafka clients reach at the Service <name>-bootstrap, port 9092.",
    scale(
        spec_replicas_path = ".spec.brokers",
        status_replicas_path = ".status.brokers",
        label_selector_path = ".status.selector"
    ),
    printcolumn(
        name = "Brokers",
        type_ = "integer",
        json_path = ".status.brokers",
        description = "Brokers that have a pod"
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status",
        description = "Whether the cluster is serving clients"
    ),
    printcolumn(
        name = "Version",
        type_ = "string",
        json_path = ".status.version",
        description = "Version of Milena that every broker runs"
    ),
    printcolumn(
        name = "Offline",
        type_ = "integer",
        json_path = ".status.offlinePartitions",
        description = "Partitions without a leader"
    ),
    printcolumn(
        name = "Under-Replicated",
        type_ = "integer",
        json_path = ".status.underReplicatedPartitions",
        description = "Partitions with an out-of-sync replica"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.status==\"False\")].reason",
        description = "Reason of the most important condition that is false"
    ),
    printcolumn(
        name = "Image",
        type_ = "string",
        json_path = ".status.image",
        description = "Image that all brokers run, or ran before the current upgrade"
    ),
    printcolumn(
        name = "Upgrade",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Upgraded\")].reason",
        description = "Progress of the image upgrade"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct KafkaClusterSpec {
    /// Number of brokers, not counting pools. Their ids are 0, 1, 2, …; scaling down removes the highest ids.
    #[serde(default = "one_broker")]
    #[schemars(range(min = 0, max = 1000))]
    pub brokers: i32,
    /// The volumes of each broker.
    pub storage: Storage,
    /// Broker configuration, with Kafka's config keys. Includes the defaults for topics.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "crate::configs::deserialize::broker_config")]
    #[schemars(schema_with = "crate::configs::broker_config_schema")]
    pub config: BTreeMap<String, ConfigValue>,
    /// Overrides of config for individual brokers, by broker id. Only dynamic configs are allowed.
    /// kafka-configs.sh stores its changes here.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "crate::configs::deserialize::config_by_broker")]
    #[schemars(schema_with = "crate::configs::per_broker_config_schema")]
    pub config_by_broker: BTreeMap<String, BTreeMap<String, ConfigValue>>,
    /// Overrides of config for individual groups, by group id. kafka-configs.sh stores its changes here.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "crate::configs::deserialize::config_by_group")]
    #[schemars(schema_with = "crate::configs::groups_config_schema")]
    pub config_by_group: BTreeMap<String, BTreeMap<String, ConfigValue>>,
    /// Client listeners. Default: one plaintext listener on port 9092, reachable inside the Kubernetes
    /// cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 16), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub listeners: Option<Vec<Listener>>,
    /// Enables authorization. If omitted, every client is allowed every operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authorization: Option<Authorization>,
    /// Default quotas, for clients that have no quota of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quotas: Option<SharedQuotas>,
    /// Serves legacy tools that use `--zookeeper` at the Service <name>-zookeeper. Disabled if omitted.
    /// Enabling or disabling it causes a rolling restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zookeeper: Option<ZooKeeper>,
    /// Set to {} to serve a schema registry at the Service <name>-bootstrap. A change causes a rolling
    /// restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema_registry: Option<SchemaRegistry>,
    /// Set to {} to produce and read records over HTTP at the Service <name>-bootstrap. A change causes a
    /// rolling restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rest_api: Option<RestApi>,
    /// Annotations of the brokers' ServiceAccount, such as eks.amazonaws.com/role-arn for a mirror of Amazon
    /// MSK. A change causes a rolling restart.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub service_account_annotations: BTreeMap<String, String>,
    /// CPU and memory of each broker container. Default: requests of 100m and 128Mi, no limits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
    /// Scheduling and customization of the broker pods.
    #[serde(default, skip_serializing_if = "PodOptions::is_default")]
    pub pod: PodOptions,
    /// Broker image. Default: the image that the operator was installed with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub image: Option<String>,
    /// When brokers are upgraded to a new image. Default: immediately.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<Upgrade>,
    /// Additional groups of brokers with their own nodes or volumes. A removed pool is deleted after its
    /// partitions have moved off.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub pools: Vec<Pool>,
    /// Other namespaces that may contain KafkaTopics and KafkaUsers for this cluster. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<Namespaces>,
    /// Moves leaders and replicas when disk usage or traffic stays uneven between brokers. Enabled by
    /// default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balance: Option<Balance>,
    /// Reduces cross-zone traffic. Default: consumers fetch in their own zone, which is derived from the
    /// nodes' pod CIDRs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zones: Option<Zones>,
    /// The bucket for topics with remote.storage.enable. The cluster can be restored from it. A change
    /// restarts the brokers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object_storage: Option<ObjectStorage>,
    /// Initializes a new cluster with the topics, configs, ACLs, offsets and records in another cluster's
    /// bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_from: Option<Origin>,
    /// Like restoreFrom, but creates a disposable copy of the other cluster. Deleting the copy also deletes
    /// its topics and everything that it wrote to its own bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_of: Option<Origin>,
    /// Seconds for which a restarted broker must be ready before the operator restarts the next one, or returns
    /// its leaderships to it. Raise it if a load balancer needs longer to register a new pod. A change restarts
    /// no broker. Default: 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 86400))]
    pub min_ready_seconds: Option<i32>,
    /// Stops the brokers of all pools, and keeps their volumes and addresses. Local volumes also need the annotation
    /// milena.dev/hibernate-local-volumes. Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hibernate: Option<bool>,
}

impl KafkaClusterSpec {
    /// Creates a spec with the given broker count and storage, and defaults for all other fields.
    #[must_use]
    pub fn new(brokers: i32, storage: Storage) -> Self {
        Self {
            brokers,
            storage,
            config: BTreeMap::new(),
            config_by_broker: BTreeMap::new(),
            config_by_group: BTreeMap::new(),
            listeners: None,
            authorization: None,
            quotas: None,
            zookeeper: None,
            schema_registry: None,
            rest_api: None,
            service_account_annotations: BTreeMap::new(),
            resources: None,
            pod: PodOptions::default(),
            image: None,
            upgrade: None,
            pools: Vec::new(),
            namespaces: None,
            balance: None,
            zones: None,
            object_storage: None,
            restore_from: None,
            copy_of: None,
            min_ready_seconds: None,
            hibernate: None,
        }
    }
}

/// Returns the default broker count, 1. More brokers cost money, so the user must ask for them.
fn one_broker() -> i32 {
    1
}

/// The endpoint for legacy tools that find Kafka through ZooKeeper.
// The schema marks this object as atomic, so that `zookeeper: {}` always enables the endpoint. Otherwise, if
// a user removes the last field, server-side apply stores null instead of `{}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct ZooKeeper {
    /// Port of the Service for ZooKeeper clients.
    #[serde(default = "zookeeper_port")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
    /// Serves ZooKeeper clients, which cannot authenticate, even if a listener requires authentication.
    /// Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_anonymous: bool,
}

impl ZooKeeper {
    /// Returns why the ZooKeeper endpoint must stay disabled, or `None` if it may be enabled. It must stay
    /// disabled if a listener requires authentication, unless `requested` (`spec.zookeeper`) allows anonymous
    /// clients.
    #[must_use]
    pub fn refused(requested: Option<&ZooKeeper>, listeners: &[Listener]) -> Option<String> {
        let listener = listeners.iter().find(|listener| listener.authentication.is_some())?;
        requested.is_none_or(|requested| !requested.allow_anonymous).then(|| {
            format!(
                "the ZooKeeper endpoint is disabled: its clients cannot authenticate, but listener {} requires authentication; set \
                 spec.zookeeper.allowAnonymous: true in the KafkaCluster if anyone who can reach the port may change every topic",
                listener.name
            )
        })
    }
}

/// Returns ZooKeeper's standard port, which legacy tools expect.
fn zookeeper_port() -> u16 {
    names::ZOOKEEPER_PORT
}

/// The volumes of each broker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// Size of each volume, for example 10Gi. Volumes can grow if the storage class allows expansion. They
    /// never shrink.
    pub size: Quantity,
    /// Number of volumes per broker, each with one log directory (Kafka's log.dirs). Adding volumes causes a
    /// rolling restart. Volumes cannot be removed.
    #[serde(default = "one_volume")]
    #[schemars(range(min = 1, max = 16))]
    pub volumes: i32,
    /// Storage class of the volumes. Default: the Kubernetes cluster's default class. A change applies to new
    /// volumes, including those replaced through the annotation milena.dev/replace-brokers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
    /// Whether the volumes are deleted with the KafkaCluster. By default they are kept, with all records.
    #[serde(default)]
    pub delete_with_cluster: bool,
}

/// Returns the default volume count. More than 1 is useful only on machines with several disks.
fn one_volume() -> i32 {
    1
}

/// The observed state of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KafkaClusterStatus {
    /// Conditions. Ready reports whether the cluster is serving clients and, if not, what to do.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The spec generation that this status describes, or -1 until the operator has reconciled the resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Brokers that have a pod.
    #[serde(default)]
    pub brokers: i32,
    /// Brokers that serve clients.
    #[serde(default)]
    pub ready_brokers: i32,
    /// Label selector of the brokers' pods, for the scale subresource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// Version of Milena that every broker runs. Absent while brokers run different versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The image that all brokers run, or ran before the current upgrade. See the Upgraded condition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// The cluster id as Kafka clients see it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// Where clients connect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub listeners: Vec<ListenerStatus>,
    /// The value for the clients' schema.registry.url, if spec.schemaRegistry is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema_registry_url: Option<String>,
    /// Number of topics.
    #[serde(default)]
    pub topics: i32,
    /// Number of partitions.
    #[serde(default)]
    pub partitions: i32,
    /// Partitions without a leader: clients can neither produce to them nor consume from them.
    #[serde(default)]
    pub offline_partitions: i32,
    /// Partitions with an out-of-sync replica. They are available, but tolerate fewer broker failures.
    #[serde(default)]
    pub under_replicated_partitions: i32,
    /// Partitions that are being reassigned.
    #[serde(default)]
    pub reassigning_partitions: i32,
    /// Replicas that are queued to move off drained brokers or onto new brokers, not counting
    /// reassigningPartitions.
    #[serde(default)]
    pub replicas_to_move: i32,
    /// Bytes that new replicas still have to copy, as reported by leaders. Updated every few seconds.
    #[serde(default)]
    pub bytes_to_move: i64,
    /// Partitions whose reassignment has completed since the current moves began. Resets to 0 when nothing is
    /// left to move.
    #[serde(default)]
    pub partitions_moved: i32,
    /// Ids of the brokers that have received their share of the partitions. The operator moves partitions
    /// onto a new broker automatically and then adds it here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settled_brokers: Option<Vec<i32>>,
    /// The drained brokers that restore the partitions' spread over the zones when they return.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub returning_brokers: Vec<ReturningBroker>,
    /// The broker whose disks are being replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replacing: Option<Replacing>,
    /// Topics whose KafkaTopic disappeared without the operator observing a deletion. Their data is kept for
    /// a day.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_topics: Vec<MissingTopic>,
    /// Completed one-time requests, keyed by annotation. A completed request is ignored if it stays in the
    /// annotation or is re-applied. To repeat it, append `#` and any text.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub carried_out: CompletedRequests,
}

/// A drained broker whose zone had a replica of nearly every partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReturningBroker {
    /// Broker id.
    pub id: i32,
    /// The broker's zone before the drain. In another zone, the broker gets only its share.
    pub zone: String,
}

/// A broker that restarts on empty disks, because of the annotation `milena.dev/replace-brokers` or because
/// its node is gone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Replacing {
    /// Broker id.
    pub broker: i32,
    /// Identifies the data directory that the broker had before the replacement (its log generation). Empty
    /// if unknown.
    #[serde(default)]
    pub generation: String,
    /// UIDs of the broker's old PersistentVolumeClaims, which the operator deletes.
    #[serde(default)]
    pub claims: Vec<String>,
    /// The node that was lost together with the broker's volumes. Absent if a user requested the replacement
    /// with the annotation milena.dev/replace-brokers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_node: Option<String>,
}

/// The address of one listener.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenerStatus {
    /// Name of the listener.
    pub name: String,
    /// The value for the clients' bootstrap.servers.
    pub bootstrap_servers: String,
    /// PEM certificates for clients to trust, if the listener uses TLS.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<String>,
    /// The value for librdkafka's sasl.oauthbearer.token.endpoint.url, if the listener uses token
    /// authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_endpoint: Option<String>,
    /// The routes of a `tlsroute` or `route` listener.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<crate::listeners::RouteStatus>,
}

/// A topic that has data but no KafkaTopic.
///
/// To adopt it, create a KafkaTopic with the annotation `milena.dev/topic-id: <topicId>`; to drop it, add its id
/// to the annotation `milena.dev/drop-topics` of the KafkaCluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MissingTopic {
    /// The topic's id.
    pub topic_id: String,
    /// Number of the topic's partitions that the cluster knows of.
    pub partitions: i32,
    /// When the operator found that the KafkaTopic was missing.
    pub since: Time,
    /// When the topic's data will be deleted, unless a new KafkaTopic adopts it before then.
    pub keep_until: Time,
}
