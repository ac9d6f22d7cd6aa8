//! What a broker says of itself in its Lease.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use milena_controller::broker::{Broker, Liveness};
use milena_crds::names;
use milena_internal::{Endpoint, PublicKey, read_operator};

/// A Lease that says nothing of its duration lasts so long.
const DEFAULT_DURATION: Duration = Duration::from_secs(3);
/// From this version on brokers can say which topics lie in their log directories.
const LISTS_TOPICS: u32 = 2;
/// From this version on they keep the logs of deleted topics out of the way.
const KEEPS_DELETED: u32 = 3;
/// From this version on they can say how full their disks are and how much traffic they have.
const TELLS_USAGE: u32 = 4;
/// From this version on they follow KafkaMirrors.
const FOLLOWS_MIRRORS: u32 = 5;
/// From this version on they have a schema registry.
const ANSWERS_SCHEMAS: u32 = 6;

/// A Lease as it was read.
#[derive(Clone, Debug)]
pub struct Said {
    /// All that is news where it changes.
    pub facts: Facts,
    /// The Lease's resourceVersion.
    pub version: String,
    /// How long it lasts, and what changes at each renewal.
    pub duration: Duration,
    pub stamp: String,
    /// What replicas that are being added lack of what the broker leads. It changes with each renewal and is no news.
    pub to_send: i64,
}

/// What a broker says of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    pub epoch: i64,
    pub broker: Broker,
    /// What the operator wrote of the zone.
    pub zone: Option<String>,
    pub pod_ip: Option<String>,
    /// Where the operator reaches it, and by which key it knows it; none: it runs the first release.
    pub internal: Option<Endpoint>,
    /// It passes the operator's requests to its schema registry.
    pub answers_schemas: bool,
    /// The key by which it knows the operator.
    pub operator: Option<PublicKey>,
    /// The version of Milena.
    pub version: Option<String>,
    /// How it fares with its bucket.
    pub object_storage: Option<String>,
    /// When this process took the Lease, by the clock of its node.
    pub acquired: Option<Timestamp>,
    /// It was not given back.
    pub is_held: bool,
    /// The Lease says already that its process is believed to be gone.
    pub is_marked: bool,
}

/// A broker's Lease. `None`: it is none, or not filled in yet.
pub fn read(cluster: &str, lease: &Lease) -> Option<(i32, Said)> {
    let id = names::broker_of_lease(cluster, lease.metadata.name.as_deref()?)?;
    let spec = lease.spec.as_ref()?;
    let note = |name: &str| lease.annotations().get(name).filter(|text| !text.is_empty());
    // One that was restored from another namespace tells of a broker there, which may still run.
    let namespace = note(names::ENDPOINT).and_then(|host| host.split_once(".svc:")?.0.rsplit('.').next());
    if namespace.zip(lease.metadata.namespace.as_deref()).is_some_and(|(named, own)| named != own) {
        return None;
    }
    let life = spec.lease_transitions?;
    let epoch = i64::from(life);
    let internal = note(names::INTERNAL_ENDPOINT).and_then(|text| Endpoint::read(text, life));
    // Where a broker of the first release has taken over, which says nothing of that, it is of a former life.
    let understands = note(names::INTERNAL_VERSION).filter(|_| internal.is_some());
    let understands = understands.and_then(|text| text.parse::<u32>().ok()).unwrap_or(1);
    let broker = Broker {
        liveness: Liveness::Unknown,
        epoch,
        generation: note(names::LOG_GENERATION)?.parse().ok()?,
        rack: note(names::RACK).cloned(),
        draining: note(names::DRAINING).is_some_and(|text| text == "true"),
        offline: note(names::OFFLINE_PARTITIONS).and_then(|text| text.parse().ok()).unwrap_or_default(),
        older: note(names::OLDER_STATES).and_then(|text| text.parse().ok()).unwrap_or_default(),
        lists_topics: understands >= LISTS_TOPICS,
        node: None,
        keeps_deleted: understands >= KEEPS_DELETED,
        tells_usage: understands >= TELLS_USAGE,
        follows_mirrors: understands >= FOLLOWS_MIRRORS,
        deleted_for_good: note(names::DELETED_FOR_GOOD)
            .and_then(|text| text.parse().ok())
            .unwrap_or_default(),
    };
    let is_held = spec.holder_identity.as_ref().is_some_and(|holder| !holder.is_empty());
    let facts = Facts {
        epoch,
        broker,
        zone: note(names::ZONE).cloned(),
        pod_ip: note(names::POD_IP).cloned(),
        internal,
        answers_schemas: understands >= ANSWERS_SCHEMAS,
        operator: note(names::OPERATOR_KEY).and_then(|text| read_operator(text, life)),
        version: note(names::BROKER_VERSION).cloned(),
        object_storage: note(names::OBJECT_STORAGE).filter(|_| is_held).cloned(),
        acquired: spec.acquire_time.as_ref().map(|time| time.0),
        is_held,
        is_marked: note(names::BELIEVED_DEAD).is_some_and(|text| *text == epoch.to_string()),
    };
    let seconds = spec.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
    let to_send = note(names::BYTES_TO_SEND).and_then(|text| text.parse().ok());
    let said = Said {
        facts,
        version: lease.resource_version().unwrap_or_default(),
        duration: seconds.map_or(DEFAULT_DURATION, Duration::from_secs),
        stamp: spec.renew_time.as_ref().map(|time| time.0.to_string()).unwrap_or_default(),
        to_send: to_send.filter(|bytes| is_held && *bytes > 0).unwrap_or_default(),
    };
    Some((id, said))
}
