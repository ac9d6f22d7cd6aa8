//! Parses a broker's Lease.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use milena_cluster_protocol::{Endpoint, PublicKey, read_operator};
use milena_controller::broker::{Broker, Liveness};
use milena_crds::{legacy_messages, names, rollback::RollbackReport};

/// Duration of a Lease that does not specify a duration.
const DEFAULT_DURATION: Duration = Duration::from_secs(3);
/// First internal protocol version in which brokers can list the topics in their log directories.
const DISK_TOPICS_VERSION: u32 = 2;
/// First internal protocol version in which brokers keep the logs of soft-deleted topics.
const SOFT_DELETE_VERSION: u32 = 3;
/// First internal protocol version in which brokers report disk usage and traffic.
const USAGE_VERSION: u32 = 4;
/// First internal protocol version in which brokers support KafkaMirrors.
const MIRRORS_VERSION: u32 = 5;
/// First internal protocol version in which brokers have a schema registry.
const SCHEMAS_VERSION: u32 = 6;

/// A parsed Lease.
#[derive(Clone, Debug)]
pub struct ParsedLease {
    /// The state that the broker publishes in the Lease. A change to any of these fields triggers a
    /// reconcile.
    pub published: PublishedState,
    /// Whether the broker's release is one that this operator supports. The oldest one introduced the ISR relay.
    pub is_supported: bool,
    /// The Lease's resourceVersion.
    pub version: String,
    /// Lease duration.
    pub duration: Duration,
    /// The renew time, which changes with every renewal.
    pub renew_time: String,
    /// Bytes that newly added replicas still have to copy from this broker. It can change with every Lease
    /// renewal, so a change does not trigger a reconcile.
    pub bytes_to_send: i64,
}

/// The state that a broker publishes in its Lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublishedState {
    pub epoch: i64,
    pub broker: Broker,
    /// The zone of the broker's node, as the operator wrote it to the Lease.
    pub zone: Option<String>,
    pub pod_ip: Option<String>,
    /// The broker's internal port and public key. None if the broker runs Milena's first release, which has
    /// neither.
    pub internal: Option<Endpoint>,
    /// Whether the broker forwards the operator's requests to its schema registry.
    pub serves_schemas: bool,
    /// Whether the broker hands over its ISR changes on request.
    pub relays_isr: bool,
    /// The public key with which this broker authenticates the operator, as the operator wrote it to the
    /// Lease.
    pub operator: Option<PublicKey>,
    /// Milena version.
    pub version: Option<String>,
    /// The broker's object storage status, `Ready` or `Reason: message`. `None` without a bucket.
    pub object_storage: Option<String>,
    /// Whether the broker waits for its bucket before it opens its logs.
    pub is_startup_blocked: bool,
    /// `Reason: message` while the broker has damaged records.
    pub damage: Option<String>,
    /// The broker's report about restored resources.
    pub rollback: Option<RollbackReport>,
    /// When the broker process acquired the Lease, by its node's clock.
    pub acquired: Option<Timestamp>,
    /// Whether the Lease has a holder.
    pub is_held: bool,
    /// Whether the operator has already annotated the Lease to mark this broker process as dead.
    pub is_marked: bool,
    /// The public key of the operator replica that has withdrawn the broker from its Services.
    pub withdrawn_by: Option<String>,
    /// Whether the broker hides withdrawn brokers from clients.
    pub hides_withdrawn: bool,
}

/// Parses a broker's Lease. Returns None if it is not a broker's Lease or is not filled in yet.
pub fn read(cluster: &str, lease: &Lease) -> Option<(i32, ParsedLease)> {
    let id = names::broker_of_lease(cluster, lease.metadata.name.as_deref()?)?;
    let spec = lease.spec.as_ref()?;
    let note = |name: &str| lease.annotations().get(name).filter(|text| !text.is_empty());
    // Ignore a Lease that was restored from a backup of another namespace. It describes a broker in that
    // namespace, which may still be running.
    let namespace = note(names::ENDPOINT).and_then(|host| host.split_once(".svc:")?.0.rsplit('.').next());
    if namespace.zip(lease.metadata.namespace.as_deref()).is_some_and(|(named, own)| named != own) {
        return None;
    }
    let incarnation = spec.lease_transitions?;
    let epoch = i64::from(incarnation);
    let internal = note(names::INTERNAL_ENDPOINT).and_then(|text| Endpoint::read(text, incarnation));
    // Milena's first release writes neither an internal endpoint nor a protocol version to the Lease. So if
    // there is no endpoint, any protocol version is left over from before a downgrade to that release. Ignore
    // it.
    let protocol_version = note(names::INTERNAL_VERSION).filter(|_| internal.is_some());
    let protocol_version = protocol_version.and_then(|text| text.parse::<u32>().ok()).unwrap_or(1);
    let broker = Broker {
        liveness: Liveness::Unknown,
        epoch,
        generation: note(names::LOG_GENERATION)?.parse().ok()?,
        rack: note(names::RACK).cloned(),
        draining: note(names::DRAINING).is_some_and(|text| text == "true"),
        offline: note(names::OFFLINE_PARTITIONS).and_then(|text| text.parse().ok()).unwrap_or_default(),
        older: note(names::OLDER_STATES).and_then(|text| text.parse().ok()).unwrap_or_default(),
        lists_topics: protocol_version >= DISK_TOPICS_VERSION,
        node: None,
        keeps_deleted: protocol_version >= SOFT_DELETE_VERSION,
        tells_usage: protocol_version >= USAGE_VERSION,
        follows_mirrors: protocol_version >= MIRRORS_VERSION,
        deleted_for_good: note(names::DELETED_FOR_GOOD)
            .and_then(|text| text.parse().ok())
            .unwrap_or_default(),
    };
    let is_held = spec.holder_identity.as_ref().is_some_and(|holder| !holder.is_empty());
    let is_startup_blocked = note(names::STARTUP_BLOCKED)
        .and_then(|text| text.strip_prefix(&format!("{epoch} "))?.parse().ok())
        .or_else(|| note(names::OBJECT_STORAGE).map(|text| legacy_messages::is_startup_blocked(text)));
    let has_feature = |name: &str| note(names::FEATURES).is_some_and(|all| all.contains(name));
    let published = PublishedState {
        epoch,
        broker,
        zone: note(names::ZONE).cloned(),
        pod_ip: note(names::POD_IP).cloned(),
        internal,
        serves_schemas: protocol_version >= SCHEMAS_VERSION,
        relays_isr: has_feature("milena.isr.relay.version"),
        operator: note(names::OPERATOR_KEY).and_then(|text| read_operator(text, incarnation)),
        version: note(names::BROKER_VERSION).cloned(),
        object_storage: note(names::OBJECT_STORAGE).filter(|_| is_held).cloned(),
        is_startup_blocked: is_held && is_startup_blocked == Some(true),
        // After a downgrade, the broker no longer maintains the annotation.
        damage: note(names::DAMAGE).filter(|_| is_held && has_feature("milena.log.repair.version")).cloned(),
        rollback: RollbackReport::read(lease.annotations()),
        acquired: spec.acquire_time.as_ref().map(|time| time.0),
        is_held,
        is_marked: note(names::BELIEVED_DEAD).is_some_and(|text| *text == epoch.to_string()),
        withdrawn_by: note(names::WITHDRAWN).cloned(),
        hides_withdrawn: has_feature("milena.withdrawal.version"),
    };
    let seconds = spec.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
    let bytes_to_send = note(names::BYTES_TO_SEND).and_then(|text| text.parse().ok());
    let parsed = ParsedLease {
        published,
        is_supported: internal.is_some() && has_feature("milena.isr.relay.version"),
        version: lease.resource_version().unwrap_or_default(),
        duration: seconds.map_or(DEFAULT_DURATION, Duration::from_secs),
        renew_time: spec.renew_time.as_ref().map(|time| time.0.to_string()).unwrap_or_default(),
        bytes_to_send: bytes_to_send.filter(|bytes| is_held && *bytes > 0).unwrap_or_default(),
    };
    Some((id, parsed))
}
