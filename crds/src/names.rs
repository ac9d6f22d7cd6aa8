//! Names: of topics in Kafka and in Kubernetes, of the objects of a cluster, of labels and annotations.

mod objects;
mod topic;

#[cfg(test)]
mod tests;

pub use objects::{
    authority_config_map, authority_secret, bootstrap_service, broker_host, broker_of_lease, broker_of_pod,
    broker_service, chunk_of_object, config_map, credentials_secret, external_service, headless_service,
    kafka_uuid, lease, listeners_secret, partitions_object, pod, stateful_set, zookeeper_service,
};
pub use topic::{
    InvalidName, MAX_TOPIC_NAME, SHARE_STATE_TOPIC, check_topic_name, is_internal, metric_name, object_name,
    object_name_in,
};

/// Label on every object of a cluster: the name of its KafkaCluster.
pub const CLUSTER: &str = "milena.dev/cluster";
/// Label on pods and leases of brokers: the broker id.
pub const BROKER: &str = "milena.dev/broker";
/// Label on the pods, claims and StatefulSet of a pool: its name.
pub const POOL: &str = "milena.dev/pool";
/// Label on a broker's Lease, `true` while its last write was a renewal and no more: other brokers watch Leases without it.
pub const RENEWAL: &str = "milena.dev/renewal";
/// Label on a broker's pod, `true` while Services are to lead to it. The operator takes it off when the pod is to go.
pub const REACHABLE: &str = "milena.dev/reachable";
/// Label on objects that the operator or a broker made: what they are for, for example `broker`.
pub const COMPONENT: &str = "app.kubernetes.io/component";
/// Kubernetes' label for the program that looks after an object.
pub const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// Kubernetes' label for the application.
pub const APP_NAME: &str = "app.kubernetes.io/name";
/// Kubernetes' label for the instance of the application: the name of the KafkaCluster.
pub const APP_INSTANCE: &str = "app.kubernetes.io/instance";

/// Annotations of what the operator makes with the label [`APP_INSTANCE`]. Argo CD tracks by that label: it would take an object
/// without an owner, as a restore leaves them, for one that was removed from Git.
pub const NOT_FROM_GIT: [(&str, &str); 2] = [
    ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
    ("argocd.argoproj.io/sync-options", "Prune=false"),
];

/// Annotation of a KafkaTopic: the topic's id. The operator writes it there, so that it goes with backups of the object; a
/// person does to bring back a deleted topic, or to adopt the data of a missing one.
pub const TOPIC_ID: &str = "milena.dev/topic-id";
/// Annotation of a KafkaTopic: the name of the KafkaMirror that it belongs to.
pub const MIRROR: &str = "milena.dev/mirror";
/// Annotation of a KafkaTopic: the source topic that it was mirrored from.
pub const MIRROR_OF: &str = "milena.dev/mirror-of";
/// Annotation of a KafkaMirror: `true` lets the cut go ahead without the source, whose newest records may be missing then.
pub const CUT_WITHOUT_SOURCE: &str = "milena.dev/cut-without-source";
/// Annotation of a KafkaMirror: the token from its `SourceLostTopics` condition. It lets the mirror soft-delete those topics.
pub const CONFIRM_DELETIONS: &str = "milena.dev/confirm-deletions";
/// Annotation of a KafkaMirror: comma-separated patterns of topics that it may claim although another mirror cut them over.
pub const RECLAIM_TOPICS: &str = "milena.dev/reclaim-topics";
/// Annotation of a KafkaCluster: ids of deleted and missing topics whose data may go, with commas between them.
pub const DROP_TOPICS: &str = "milena.dev/drop-topics";
/// Annotation of a KafkaTopic: elections to hold, as [`crate::elections`] describes them. The operator takes it away.
pub const ELECT_LEADERS: &str = "milena.dev/elect-leaders";
/// Annotation of a KafkaTopic: where its partitions are to move, see [`crate::moves::Moves`]. The operator takes it out
/// once they have begun to.
pub const REASSIGN: &str = "milena.dev/reassign";
/// Annotation of a KafkaTopic: on which brokers partitions are to be that are still to be made, see
/// [`crate::moves::Moves`]. The operator takes it out once they are there.
pub const ASSIGN: &str = "milena.dev/assign";
/// Annotation of a KafkaTopic: which partitions have a number of replicas of their own, see
/// [`crate::own::OwnReplicas`]. The operator takes it out once the topic asks for another number.
pub const OWN_REPLICAS: &str = "milena.dev/own-replicas";
/// Annotation of a KafkaTopic: partitions that never move for load, see [`crate::balance::Pinned`]. The operator adds those
/// that [`REASSIGN`] and [`ASSIGN`] have placed; a person adds others, or takes it out.
pub const PINNED: &str = "milena.dev/pinned";
/// Annotation of a KafkaCluster: ids of brokers that are to have no partitions, with commas between them.
pub const EMPTY_BROKERS: &str = "milena.dev/empty-brokers";
/// Annotation of a KafkaCluster: ids of brokers that are to begin anew on empty disks, one after the other, with commas
/// between them. The operator takes each out once it has caught up.
pub const REPLACE_BROKERS: &str = "milena.dev/replace-brokers";
/// Annotation of a KafkaCluster: with a text that it did not have then, brokers try an image again that they went back from.
pub const RETRY_UPGRADE: &str = "milena.dev/retry-upgrade";
/// Annotation of a KafkaCluster: etcd was restored from a backup, see [`crate::restore::Declared`]. The operator takes it
/// out once the newest state of every partition is put back.
pub const RESTORED: &str = "milena.dev/restored";
/// Annotation of a KafkaCluster: the uid of the KafkaCluster whose prefix in the bucket it takes over.
pub const TAKES_OVER: &str = "milena.dev/takes-over";
/// Annotation of a KafkaCluster and of its KafkaPartitions: the cluster id as Kafka clients see it. The operator writes it, so
/// that a KafkaCluster that is restored, or made anew, keeps it.
pub const CLUSTER_ID: &str = "milena.dev/cluster-id";
/// Annotation of a KafkaPartitions object: its own uid. One that names another was made from a copy.
pub const OWN_UID: &str = "milena.dev/own-uid";
/// Annotation of any object of ours: with the value `true` the operator leaves it alone.
pub const PAUSED: &str = "milena.dev/paused";
/// Annotation of a user's Secret: when its certificate is to be renewed, and which authority has signed it.
pub const CERTIFICATE: &str = "milena.dev/certificate";
/// Annotation of objects that the operator applied: hash of what it applied.
pub const APPLIED: &str = "milena.dev/applied";
/// Annotation of the pod template: hash of the settings that need a restart.
pub const RESTART_SETTINGS: &str = "milena.dev/restart-settings";

/// Annotation of a cluster's members, written by the operator: addresses and pod ranges of nodes, as
/// [`crate::zones::RangesByZone`] in JSON.
pub const NODE_RANGES: &str = "milena.dev/node-ranges";

/// Annotation of a broker's Lease: where clients reach it, `host:port`.
pub const ENDPOINT: &str = "milena.dev/endpoint";
/// Annotation of a broker's Lease: IP address of its pod.
pub const POD_IP: &str = "milena.dev/pod-ip";
/// Annotation of a broker's Lease: its rack, where the broker itself knows it.
pub const RACK: &str = "milena.dev/rack";
/// Annotation of a broker's Lease, written by the operator: the zone of its node. It is the rack of a broker that does not
/// know its own.
pub const ZONE: &str = "milena.dev/zone";
/// Annotation of a broker's Lease: generation of its data directory.
pub const LOG_GENERATION: &str = "milena.dev/log-generation";
/// Annotation of a broker's Lease: `true` while it wants to be rid of its leadership.
pub const DRAINING: &str = "milena.dev/draining";
/// Annotation of a broker's Lease: the partitions that it cannot serve, as [`crate::partition::Offline`] writes them.
pub const OFFLINE_PARTITIONS: &str = "milena.dev/offline-partitions";
/// Annotation of a broker's Lease: partitions of which it remembers a newer state than the API server shows, as
/// [`crate::partition::Offline`] writes them.
pub const OLDER_STATES: &str = "milena.dev/older-states";
/// Annotation of a broker's Lease: deleted topics that are not to be kept, as [`crate::deleted::ForGood`] writes them.
pub const DELETED_FOR_GOOD: &str = "milena.dev/deleted-for-good";
/// Annotation of a broker's Lease: how many bytes replicas that are being added lack of the partitions that it leads;
/// there only while some do.
pub const BYTES_TO_SEND: &str = "milena.dev/bytes-to-send";
/// Annotation of a broker's Lease: how it fares with its bucket, `Ready` or `Reason: message`; there only where it has one.
pub const OBJECT_STORAGE: &str = "milena.dev/object-storage";
/// Annotation of a broker's Lease, written by the operator, which believes that the process of that broker epoch is gone:
/// leaders remove it from their in-sync replicas. A renewal takes it away.
pub const BELIEVED_DEAD: &str = "milena.dev/believed-dead";
/// Annotation of a broker's Lease: which of the operator's questions it understands, by the version of the crate
/// `milena-internal`.
pub const INTERNAL_VERSION: &str = "milena.dev/internal-version";
/// Annotation of a broker's Lease: at which port other brokers and the operator reach it, and by which key they know it, as
/// the crate `milena-internal` writes them. Brokers of the first release have none.
pub const INTERNAL_ENDPOINT: &str = "milena.dev/internal-endpoint";
/// Annotation of a broker's Lease, written by the operator: the key by which the broker knows it.
pub const OPERATOR_KEY: &str = "milena.dev/operator-key";
/// Annotation of a broker's Lease: version of Milena that it runs.
pub const BROKER_VERSION: &str = "milena.dev/version";
/// Annotation of a broker's Lease: what it has of that which clients may use only once every broker has it, for example
/// `group.version=1`.
pub const FEATURES: &str = "milena.dev/features";
/// Annotation of the operator's Lease: what its replicas log beyond `--log`, for example `milena_operator::cluster=debug`.
pub const LOG_LEVELS: &str = "milena.dev/log-levels";

/// Port of Kafka clients.
pub const KAFKA_PORT: u16 = 9092;
/// Port on which brokers and the operator speak with each other.
pub const INTERNAL_PORT: u16 = 9091;
/// Port on which brokers answer ZooKeeper's clients, where they do.
pub const ZOOKEEPER_PORT: u16 = 2181;
/// Port of the schema registry, unless another is named.
pub const SCHEMAS_PORT: u16 = 8081;
/// Port of probes and metrics.
pub const HTTP_PORT: u16 = 9404;
