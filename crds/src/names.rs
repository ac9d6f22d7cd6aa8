//! Topic names, Kubernetes object names, labels, annotations and ports.

mod objects;
mod topic;

#[cfg(test)]
mod tests;

pub use objects::{
    bootstrap_service, broker_host, broker_of_lease, broker_of_pod, broker_service, ca_config_map, ca_secret,
    chunk_of_object, config_map, credentials_secret, external_service, headless_service, kafka_uuid, lease,
    listeners_secret, parse_topic_id, partitions_object, pod, restored_user, stateful_set, zookeeper_service,
};
pub use topic::{
    InvalidName, SHARE_STATE_TOPIC, check_topic_name, is_internal, metric_name, object_name, object_name_in,
};

/// Label on every object of a cluster: the name of its KafkaCluster.
pub const CLUSTER: &str = "milena.dev/cluster";
/// Label on pods and leases of brokers: the broker id.
pub const BROKER: &str = "milena.dev/broker";
/// Label on the pods, PersistentVolumeClaims and StatefulSet of a pool: its name.
pub const POOL: &str = "milena.dev/pool";
/// Label on a broker's Lease: `true` if the last write was only a renewal. Other brokers watch only Leases
/// without this label, so they do not receive every renewal.
pub const RENEWAL: &str = "milena.dev/renewal";
/// Label on a broker's pod: `true` while Services should route to the pod. The operator removes the label
/// before the pod terminates, and while the broker is [`WITHDRAWN`].
pub const REACHABLE: &str = "milena.dev/reachable";
/// Label on objects that the operator or a broker created: their role, for example `broker`.
pub const COMPONENT: &str = "app.kubernetes.io/component";
/// Kubernetes' label for the tool that manages an object.
pub const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// Kubernetes' label for the application.
pub const APP_NAME: &str = "app.kubernetes.io/name";
/// Kubernetes' label for the instance of the application: the name of the KafkaCluster.
pub const APP_INSTANCE: &str = "app.kubernetes.io/instance";
/// Kubernetes' pod annotation for the container that `kubectl logs` and `kubectl exec` choose.
pub const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// Annotations that keep Argo CD from pruning objects that the operator creates. Argo CD regards every object
/// with the label [`APP_INSTANCE`] and no owner as its own, and would treat it as removed from Git. A restore
/// from a backup leaves objects without an owner.
pub const NOT_FROM_GIT: [(&str, &str); 2] = [
    ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
    ("argocd.argoproj.io/sync-options", "Prune=false"),
];

/// Annotation of a KafkaTopic: the topic id. The operator sets it so that backups include the id. A user sets
/// it to restore a soft-deleted topic or to adopt the data of a missing topic.
pub const TOPIC_ID: &str = "milena.dev/topic-id";
/// Annotation of a KafkaTopic: the name of the KafkaMirror that it belongs to.
pub const MIRROR: &str = "milena.dev/mirror";
/// Annotation of a KafkaTopic: the source topic that it was mirrored from.
pub const MIRROR_OF: &str = "milena.dev/mirror-of";
/// Annotation of a KafkaMirror: `true` allows a cutover while the source cluster is unreachable, which may
/// lose the source's newest records.
pub const CUT_WITHOUT_SOURCE: &str = "milena.dev/cut-without-source";
/// Annotation of a KafkaMirror with which a user lets the mirror soft-delete the topics that have disappeared
/// from the source cluster. The value is the confirmation code from the mirror's `SourceLostTopics`
/// condition.
pub const CONFIRM_DELETIONS: &str = "milena.dev/confirm-deletions";
/// Annotation of a KafkaMirror: comma-separated patterns of topics that this mirror may start mirroring
/// again, although an earlier KafkaMirror has already completed their cutover.
pub const RECLAIM_TOPICS: &str = "milena.dev/reclaim-topics";
/// Annotation of a KafkaMirror: comma-separated `TOKEN=commit` or `TOKEN=abort` entries, with which a user
/// decides transactions whose outcome in the source cluster is unknown. The mirror's `CommitOutcomeUnknown`
/// condition lists each transaction's token.
pub const RESOLVE_COMMITS: &str = "milena.dev/resolve-commits";
/// Annotation of a KafkaCluster: comma-separated ids of soft-deleted or missing topics whose data may be
/// deleted.
pub const DROP_TOPICS: &str = "milena.dev/drop-topics";
/// Annotation of a KafkaTopic: requested elections, see [`crate::elections`]. The operator removes it when
/// done.
pub const ELECT_LEADERS: &str = "milena.dev/elect-leaders";
/// Annotation of a KafkaTopic: requested reassignments, see [`crate::moves::Moves`]. The operator removes it
/// once they have started.
pub const REASSIGN: &str = "milena.dev/reassign";
/// Annotation of a KafkaTopic: the replica assignment for new partitions, see [`crate::moves::Moves`]. The
/// operator removes it once they exist.
pub const ASSIGN: &str = "milena.dev/assign";
/// Annotation of a KafkaTopic: partitions with a custom replica count, see [`crate::own_replicas::OwnReplicas`]. The
/// operator removes it when `spec.replicas` changes.
pub const OWN_REPLICAS: &str = "milena.dev/own-replicas";
/// Annotation of a KafkaTopic: the `spec.replicas` that the operator has set for a manual assignment. While the two are
/// equal, [`REASSIGN`] can give partitions any number of replicas.
pub const ASSIGNED_REPLICAS: &str = "milena.dev/assigned-replicas";
/// Annotation of an internal topic's KafkaTopic, set by the operator: the topic's default replication factor, if it
/// is above 1. When the default rises above this value, the operator removes a lower `spec.replicas`.
pub const DEFAULT_REPLICAS: &str = "milena.dev/default-replicas";
/// Annotation of a KafkaTopic: partitions excluded from load balancing, see [`crate::balance::Pinned`]. The
/// operator adds those placed by [`REASSIGN`] and [`ASSIGN`], unless the replication factor changes.
/// Users can add others or remove the annotation.
pub const PINNED: &str = "milena.dev/pinned";
/// Annotation of a KafkaCluster: comma-separated ids of brokers to drain of all partitions.
pub const EMPTY_BROKERS: &str = "milena.dev/empty-brokers";
/// Annotation of a KafkaCluster: the number of brokers to which one scale-down may lower the topics that name no
/// replication factor. The operator removes it once that scale-down is complete.
pub const CONFIRM_SCALE_DOWN: &str = "milena.dev/confirm-scale-down";
/// Annotation of a KafkaCluster: `preview` reports what a rebalance would move, and `start` runs it once.
pub const REBALANCE: &str = "milena.dev/rebalance";
/// Annotation of a KafkaCluster: comma-separated ids of brokers to restart on empty disks, one at a time. The
/// operator removes each id once that broker has caught up.
pub const REPLACE_BROKERS: &str = "milena.dev/replace-brokers";
/// Annotation of a KafkaCluster: `true` confirms that it may hibernate although it has local volumes.
pub const HIBERNATE_LOCAL_VOLUMES: &str = "milena.dev/hibernate-local-volumes";
/// Annotation of a KafkaCluster: a new value retries an image upgrade that was rolled back.
pub const RETRY_UPGRADE: &str = "milena.dev/retry-upgrade";
/// Annotation of a KafkaCluster with which a user declares that etcd was restored from a backup, see
/// [`crate::restore::DeclaredRestore`]. The operator then recovers the newest state of every partition from
/// the brokers, and removes the annotation when it is done.
pub const RESTORED: &str = "milena.dev/restored";
/// Annotation of a KafkaCluster: lets it take over a bucket prefix that belongs to another KafkaCluster. The
/// value is the UID of that other KafkaCluster.
pub const TAKES_OVER: &str = "milena.dev/takes-over";
/// Annotation of a KafkaCluster and its KafkaPartitions: the cluster id that Kafka clients see. The operator
/// sets it so that a restored or re-created KafkaCluster keeps its id.
pub const CLUSTER_ID: &str = "milena.dev/cluster-id";
/// Annotation of a KafkaPartitions object: the object's own UID. If it differs from `metadata.uid`, the
/// object was re-created from a backup.
pub const OWN_UID: &str = "milena.dev/own-uid";
/// Annotation of a KafkaTopic or KafkaUser that a broker created: the name of the broker's pod.
pub const CREATED_BY: &str = "milena.dev/created-by-client-of";
/// Annotation of a KafkaTopic that a broker created from a restore point: the URL of that backup. Admission
/// policies can exempt such topics from the rules for new topics.
pub const RESTORED_FROM: &str = "milena.dev/restored-from";
/// Annotation of any Milena resource: `true` pauses its reconciliation.
pub const PAUSED: &str = "milena.dev/paused";
/// Annotation of a KafkaUser's Secret: when the user's certificate is due for renewal, and the CA that signed
/// it.
pub const CERTIFICATE: &str = "milena.dev/certificate";
/// Annotation of objects that the operator manages: a hash of the content that the operator last applied.
pub const APPLIED: &str = "milena.dev/applied";
/// Annotation of the pod template: hash of the configs that require a restart.
pub const RESTART_SETTINGS: &str = "milena.dev/restart-settings";

/// Annotation of the KafkaPartitions object `<cluster>-members`, written by the operator: the addresses and
/// pod CIDRs of the Kubernetes nodes by zone, as [`crate::zones::RangesByZone`] in JSON.
pub const NODE_RANGES: &str = "milena.dev/node-ranges";

/// Annotation of a broker's Lease: where clients reach it, `host:port`.
pub const ENDPOINT: &str = "milena.dev/endpoint";
/// Annotation of a broker's Lease: IP address of its pod.
pub const POD_IP: &str = "milena.dev/pod-ip";
/// Annotation of a broker's Lease: its rack, if the broker knows it.
pub const RACK: &str = "milena.dev/rack";
/// Annotation of a broker's Lease, written by the operator: the zone of its node. It serves as the rack if
/// the broker reports none, or if [`ZONE_OF_POD`] names the broker's pod.
pub const ZONE: &str = "milena.dev/zone";
/// Annotation of a broker's Lease, written by the operator: the [`POD_IP`] for which it last set or removed [`ZONE`].
pub const ZONE_OF_POD: &str = "milena.dev/zone-of-pod";
/// Annotation of a broker's Lease: the [`crate::partition::Generation`] of its data directory, which changes
/// whenever the broker may have lost records.
pub const LOG_GENERATION: &str = "milena.dev/log-generation";
/// Annotation of a broker's Lease: `true` while the broker wants to hand over all leadership.
pub const DRAINING: &str = "milena.dev/draining";
/// Annotation of a broker's Lease: the partitions that it cannot serve, in the format of
/// [`crate::partition::Offline`].
pub const OFFLINE_PARTITIONS: &str = "milena.dev/offline-partitions";
/// Annotation of a broker's Lease: partitions whose state in the API server is older than the state that the
/// broker has saved, as after an etcd restore. The format is that of [`crate::partition::Offline`].
pub const OLDER_STATES: &str = "milena.dev/older-states";
/// Annotation of a broker's Lease: topics to delete permanently, in the format of
/// [`crate::deleted::PermanentDeletions`].
pub const DELETED_FOR_GOOD: &str = "milena.dev/deleted-for-good";
/// Annotation of a broker's Lease: topics that Kafka clients have deleted, in the format of
/// [`crate::deleted::ClientDeletions`].
pub const DELETED_BY_CLIENTS: &str = "milena.dev/deleted-by-clients";
/// Annotation of a broker's Lease: bytes that new replicas still have to copy from this leader. Absent if
/// there are none.
pub const BYTES_TO_SEND: &str = "milena.dev/bytes-to-send";
/// Annotation of a broker's Lease: its object storage status, `Ready` or `Reason: message`. Absent without a
/// bucket.
pub const OBJECT_STORAGE: &str = "milena.dev/object-storage";
/// Annotation of a broker's Lease: `EPOCH true` while the broker waits for its bucket before it opens its logs,
/// and otherwise `EPOCH false`. A value with another broker epoch is left over from before a downgrade.
/// Absent without a bucket.
pub const STARTUP_BLOCKED: &str = "milena.dev/startup-blocked";
/// Annotation of a broker's Lease: `Reason: message` while its logs have damaged records.
pub const DAMAGE: &str = "milena.dev/damage";
/// Annotation of a broker's Lease: the latest measurements of its volumes, in the format that the crate
/// `milena-cluster-protocol` defines.
pub const DISK_REPORT: &str = "milena.dev/disk-report";
/// Annotation of a broker's Lease, which the operator sets while the broker steps aside because a volume hangs or
/// is slow. Like [`WITHDRAWN`], it is valid only while [`OPERATOR_KEY`] has the key that it names.
pub const SICK_DISK: &str = "milena.dev/sick-disk";
/// Annotation of a broker's Lease, which the operator sets when it presumes the broker dead. The value is the
/// broker epoch of the dead process. Leaders remove that broker from their ISRs. Renewing the Lease clears
/// the annotation.
pub const BELIEVED_DEAD: &str = "milena.dev/believed-dead";
/// Annotation on a broker's Lease while Services do not route to the broker: the operator's public key. It is
/// valid only while [`OPERATOR_KEY`] has the same key, because an operator of an earlier release restores the
/// routes but leaves this annotation behind.
pub const WITHDRAWN: &str = "milena.dev/withdrawn";
/// Annotation of a broker's Lease: the version of the `milena-cluster-protocol` protocol that it supports.
pub const INTERNAL_VERSION: &str = "milena.dev/internal-version";
/// Annotation of a broker's Lease: the port and key for connections from other brokers and the operator, in
/// the format that the crate `milena-cluster-protocol` defines.
pub const INTERNAL_ENDPOINT: &str = "milena.dev/internal-endpoint";
/// Annotation of a broker's Lease, written by the operator: the key with which the broker authenticates the
/// operator.
pub const OPERATOR_KEY: &str = "milena.dev/operator-key";
/// Annotation of a broker's Lease: version of Milena that it runs.
pub const BROKER_VERSION: &str = "milena.dev/version";
/// Annotation of a broker's Lease: its supported features, such as `group.version=1`. Clients can use a
/// feature only once every broker supports it.
pub const FEATURES: &str = "milena.dev/features";
/// Annotation of the operator's Lease: log levels in addition to `--log`, for example
/// `milena_operator::cluster=debug`.
pub const LOG_LEVELS: &str = "milena.dev/log-levels";

/// Port of Kafka clients.
pub const KAFKA_PORT: u16 = 9092;
/// Port for traffic among brokers and the operator.
pub const INTERNAL_PORT: u16 = 9091;
/// Port of the optional ZooKeeper endpoint.
pub const ZOOKEEPER_PORT: u16 = 2181;
/// Default port of the schema registry.
pub const SCHEMAS_PORT: u16 = 8081;
/// Port of probes and metrics.
pub const HTTP_PORT: u16 = 9404;
