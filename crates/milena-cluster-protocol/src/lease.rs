//! The annotations of a broker's Lease. The broker writes a [`LeaseReport`], and the operator adds
//! [`OperatorAnnotations`]. The operator and the other brokers read both.
//!
//! Users can write Leases too, so decoding skips invalid values.

use std::{collections::BTreeMap, str::FromStr};

use milena_crds::{
    deleted::{ClientDeletions, PermanentDeletions},
    names,
    partition::{Generation, Offline},
    rollback,
};
use uuid::Uuid;

use crate::{
    Endpoint, PublicKey,
    disk_health::{DiskReport, DiskVerdict, SickMark},
    features::Features,
    read_operator,
};

/// Annotation with [`LeaseReport::owner_tokens`], separated by spaces.
const OWNER_TOKENS: &str = "milena.dev/owner-tokens";
/// Annotation with [`LeaseReport::cluster_stop`]: the broker epoch, a space and the state.
const CLUSTER_STOP: &str = "milena.dev/cluster-stop";

type Annotations = BTreeMap<String, String>;

/// A broker's progress in the stop of its whole cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterStop {
    /// The broker acknowledges no more records.
    ClientsClosed,
    /// The broker has also taken a restore point with all acknowledged records.
    Saved,
    /// The broker was to take that restore point, and has not done so for this reason.
    Unsaved(String),
}

impl ClusterStop {
    fn annotation(&self, epoch: i32) -> String {
        match self {
            ClusterStop::ClientsClosed => format!("{epoch} ClientsClosed"),
            ClusterStop::Saved => format!("{epoch} Saved"),
            ClusterStop::Unsaved(reason) => format!("{epoch} Unsaved {reason}"),
        }
    }

    /// Ignores the annotation of another broker epoch, which a broker of an earlier release leaves in place.
    fn read(annotation: &str, epoch: i32) -> Option<ClusterStop> {
        match annotation.strip_prefix(&format!("{epoch} "))? {
            "ClientsClosed" => Some(ClusterStop::ClientsClosed),
            "Saved" => Some(ClusterStop::Saved),
            other => Some(ClusterStop::Unsaved(other.strip_prefix("Unsaved ")?.to_owned())),
        }
    }
}

/// The state that a broker publishes in its Lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseReport {
    /// The host and port that are advertised to clients, as `host:port`.
    pub client_endpoint: Option<String>,
    /// The internal port and public key of the broker process.
    pub internal: Option<Endpoint>,
    /// The IP address of the broker's pod.
    pub pod_ip: Option<String>,
    /// The zone that the broker's pod had at its creation. See [`OperatorAnnotations::rack_of`].
    pub rack: Option<String>,
    /// The log generation, which changes whenever the broker may have lost acknowledged records.
    pub generation: Option<Generation>,
    /// The Milena version.
    pub version: Option<String>,
    /// The broker's [`VERSION`](crate::VERSION) of this protocol, or 0 if it is not known.
    pub protocol_version: u32,
    /// The broker's feature levels.
    pub features: Features,
    /// Whether the broker asks the operator to move its leaderships to other brokers.
    pub draining: bool,
    /// Partitions that the broker cannot lead.
    pub offline: Offline,
    /// Partitions for which the broker's metadata cache has a newer state than the API server, as after an etcd
    /// restore.
    pub older: Offline,
    /// Topics to delete permanently instead of soft-deleting them.
    pub deleted_for_good: PermanentDeletions,
    /// Topics that this broker deletes for Kafka clients.
    pub deleted_by_clients: ClientDeletions,
    /// Bytes that newly added replicas still have to copy from this broker.
    pub bytes_to_send: u64,
    /// The measurements of the broker's volumes, unless `milena.disk.failover.enable` is false.
    pub disks: Option<DiskReport>,
    /// Whether the broker can access the bucket: `Ready`, or `Reason: message`. `None` without a bucket.
    pub object_storage: Option<String>,
    /// Whether the problem in `object_storage` keeps the broker from opening its logs.
    pub is_startup_blocked: bool,
    /// `Reason: message` while logs have damaged records.
    pub damage: Option<String>,
    /// The random tokens with which the broker proves that its cluster owns the bucket prefix (safety rule 22).
    /// An empty list leaves the tokens in the Lease unchanged, because the Lease has the only copy if the broker
    /// has lost its volume.
    pub owner_tokens: Vec<Uuid>,
    /// The encoded [`RollbackReport`](rollback::RollbackReport), if there is anything to report.
    pub rollback: Option<String>,
    /// Set while the whole cluster stops, and kept in the released Lease.
    pub cluster_stop: Option<ClusterStop>,
}

impl LeaseReport {
    /// Writes the report for the broker epoch `epoch`, and keeps all other annotations.
    pub fn encode(&self, epoch: i32, annotations: &mut Annotations) {
        let list = |partitions: &Offline| (!partitions.is_empty()).then(|| partitions.to_string());
        let deletions = &self.deleted_for_good;
        let startup = self.object_storage.as_ref().map(|_| format!("{epoch} {}", self.is_startup_blocked));
        for (name, value) in [
            (names::ENDPOINT, self.client_endpoint.clone()),
            (names::INTERNAL_ENDPOINT, self.internal.map(|endpoint| endpoint.annotation(epoch))),
            (names::POD_IP, self.pod_ip.clone()),
            (names::RACK, self.rack.clone()),
            (names::LOG_GENERATION, self.generation.map(|generation| generation.to_string())),
            (names::BROKER_VERSION, self.version.clone()),
            (names::INTERNAL_VERSION, Some(self.protocol_version.to_string())),
            (names::FEATURES, Some(self.features.to_string())),
            (names::DRAINING, self.draining.then(|| true.to_string())),
            (names::OFFLINE_PARTITIONS, list(&self.offline)),
            (names::OLDER_STATES, list(&self.older)),
            (names::DELETED_FOR_GOOD, (!deletions.0.is_empty()).then(|| deletions.to_string())),
            (
                names::DELETED_BY_CLIENTS,
                Some(self.deleted_by_clients.to_string()).filter(|it| !it.is_empty()),
            ),
            (names::BYTES_TO_SEND, (self.bytes_to_send > 0).then(|| self.bytes_to_send.to_string())),
            (names::DISK_REPORT, self.disks.map(|disks| disks.annotation(epoch))),
            (names::OBJECT_STORAGE, self.object_storage.clone()),
            (names::STARTUP_BLOCKED, startup),
            (names::DAMAGE, self.damage.clone()),
            (rollback::REPORT, self.rollback.clone()),
            (CLUSTER_STOP, self.cluster_stop.as_ref().map(|stop| stop.annotation(epoch))),
        ] {
            match value {
                Some(value) => annotations.insert(name.to_owned(), value),
                None => annotations.remove(name),
            };
        }
        if !self.owner_tokens.is_empty() {
            let tokens: Vec<String> = self.owner_tokens.iter().map(Uuid::to_string).collect();
            annotations.insert(OWNER_TOKENS.to_owned(), tokens.join(" "));
        }
    }

    /// Reads the report from the annotations of a Lease whose broker epoch is `epoch`.
    #[must_use]
    pub fn decode(epoch: i32, annotations: &Annotations) -> Self {
        let text = |name| value::<String>(annotations, name);
        let internal = text(names::INTERNAL_ENDPOINT).and_then(|text| Endpoint::read(&text, epoch));
        // Without an endpoint for this epoch, the levels are those of a previous process. They must not count,
        // because some of them allow deletions.
        let levels = internal.map(|_| annotations);
        let tokens = text(OWNER_TOKENS).unwrap_or_default();
        Self {
            client_endpoint: text(names::ENDPOINT),
            internal,
            pod_ip: text(names::POD_IP),
            rack: text(names::RACK),
            generation: value(annotations, names::LOG_GENERATION),
            version: text(names::BROKER_VERSION),
            protocol_version: levels.and_then(|all| value(all, names::INTERNAL_VERSION)).unwrap_or_default(),
            features: levels.and_then(|all| value(all, names::FEATURES)).unwrap_or_default(),
            draining: value(annotations, names::DRAINING).unwrap_or_default(),
            offline: value(annotations, names::OFFLINE_PARTITIONS).unwrap_or_default(),
            older: value(annotations, names::OLDER_STATES).unwrap_or_default(),
            deleted_for_good: value(annotations, names::DELETED_FOR_GOOD).unwrap_or_default(),
            deleted_by_clients: value(annotations, names::DELETED_BY_CLIENTS).unwrap_or_default(),
            bytes_to_send: value(annotations, names::BYTES_TO_SEND).unwrap_or_default(),
            disks: annotations.get(names::DISK_REPORT).and_then(|text| DiskReport::read(text, epoch)),
            object_storage: text(names::OBJECT_STORAGE),
            is_startup_blocked: text(names::STARTUP_BLOCKED) == Some(format!("{epoch} true")),
            damage: text(names::DAMAGE),
            owner_tokens: tokens.split(' ').filter_map(|token| token.parse().ok()).collect(),
            rollback: text(rollback::REPORT),
            cluster_stop: annotations.get(CLUSTER_STOP).and_then(|text| ClusterStop::read(text, epoch)),
        }
    }

    /// Returns whether the broker's address is in another namespace. The Lease was then restored from a backup of
    /// that namespace, where its broker may still be running.
    #[must_use]
    pub fn is_from_outside(&self, namespace: &str) -> bool {
        let service = self.client_endpoint.as_ref().and_then(|endpoint| endpoint.split_once(".svc:"));
        service.and_then(|(host, _)| host.rsplit('.').next()).is_some_and(|named| named != namespace)
    }
}

/// The annotations that the operator adds to a broker's Lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OperatorAnnotations {
    /// The public key of the active operator replica.
    pub key: Option<PublicKey>,
    /// The zone of the broker's node.
    zone: Option<String>,
    /// Whether the operator set or removed `zone` for the broker's current pod.
    is_zone_current: bool,
    /// Whether the operator has marked the broker process as dead (safety rule 7). A renewal removes the mark.
    pub is_marked_dead: bool,
    /// The public key of the operator replica that has withdrawn the broker from its Services.
    pub withdrawn_by: Option<String>,
    /// The last verdict of any operator replica that the broker process has a sick disk.
    pub sick_mark: Option<SickMark>,
}

impl OperatorAnnotations {
    /// Reads the annotations of a Lease whose broker epoch is `epoch`.
    #[must_use]
    pub fn decode(epoch: i32, annotations: &Annotations) -> Self {
        let pod_ip = annotations.get(names::POD_IP).map_or("", String::as_str);
        Self {
            key: annotations.get(names::OPERATOR_KEY).and_then(|text| read_operator(text, epoch)),
            zone: value(annotations, names::ZONE),
            is_zone_current: annotations.get(names::ZONE_OF_POD).is_some_and(|pod| pod == pod_ip),
            is_marked_dead: value(annotations, names::BELIEVED_DEAD) == Some(epoch),
            withdrawn_by: value(annotations, names::WITHDRAWN),
            sick_mark: annotations.get(names::SICK_DISK).and_then(|text| SickMark::read(text, epoch)),
        }
    }

    /// Returns the active operator's verdict on the broker's volumes. The mark of another operator does not count,
    /// because an operator of an earlier release would never remove it.
    #[must_use]
    pub fn disk_verdict(&self) -> Option<DiskVerdict> {
        self.sick_mark.filter(|mark| Some(mark.operator) == self.key).map(|mark| mark.verdict)
    }

    /// Returns the broker's rack. A pod's own zone does not follow the label of its node, so the operator can
    /// override it. The override ends with the pod, because the next pod may run on another node.
    #[must_use]
    pub fn rack_of<'a>(&'a self, report: &'a LeaseReport) -> Option<&'a str> {
        let zone = self.zone.as_deref();
        if self.is_zone_current { zone } else { report.rack.as_deref().or(zone) }
    }
}

/// Parses an annotation. Returns `None` if it is absent, empty or invalid.
fn value<T: FromStr>(annotations: &Annotations, name: &str) -> Option<T> {
    annotations.get(name).filter(|text| !text.is_empty())?.parse().ok()
}
