//! From a frame to the slices of its answer: one row an API in [`table`], one file an API beside it.

use std::{
    fmt::Display,
    future::ready,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use milena_auth::acl::{AclOperation, AclResourceType, CLUSTER_NAME};
use milena_net::Peer;
use milena_node::{
    auth::{Requester, rights::Rights},
    memory::{MemoryError, Reservation},
    node::Node,
};
use milena_protocol::{ApiKey, DecodeError, EncodeError, HeadError, RequestHead, ResponseFrame};
use tokio::time::Instant;
use tracing::debug;

use crate::broker::Broker;

mod accounts;
mod acls;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_user_scram_credentials;
mod api_versions;
mod broker_identity;
mod broker_loggers;
mod change_share_group_offsets;
mod config_changes;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod create_partitions;
mod create_topics;
mod delete_groups;
mod delete_records;
mod delete_topics;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_share_group_offsets;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
mod elect_leaders;
mod endpoint;
mod fetch;
mod find_coordinator;
mod group_text;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod join_group;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod memory;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod operations;
mod produce;
mod refused;
mod sasl_authenticate;
mod sasl_handshake;
mod share_acknowledge;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod share_groups;
mod share_state;
mod streams_group_describe;
mod streams_group_heartbeat;
mod sync_group;
mod table;
mod throttle;
mod too_large;
mod topology_description;
mod transactions;
mod txn_offset_commit;
mod update_features;
mod write_txn_markers;

pub use produce::{Appended, Outcomes};
pub use table::{TABLE, names};

use table::Row;

/// A connection keeps so much of a `client.id`, which may have 32 KiB.
const KEPT_CLIENT_ID_CHARS: usize = 255;

/// A request that is being answered: its sender, its API and its version.
#[derive(Clone)]
pub struct Call {
    /// The broker that answers.
    pub node: Arc<Node>,
    /// The client or broker that asks.
    requester: Arc<Requester>,
    /// Key, version, correlation id and client id.
    pub head: RequestHead,
    /// What the client may do.
    rights: Rights,
    /// Memory of the decoded request and its response. A handler whose entries grow with the cluster's state reserves them as
    /// it goes, and stops when that fails: its partial response is then replaced with a refusal.
    memory: Reservation,
}

/// Why a connection is closed instead of answered: the client could not read any answer.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The frame has no readable request header.
    #[error(transparent)]
    Head(#[from] HeadError),
    /// The body does not follow the schema of its API and version.
    #[error(transparent)]
    Body(#[from] DecodeError),
    /// The answer could not be written in the version that was asked for: a fault of this broker.
    #[error(transparent)]
    Answer(#[from] EncodeError),
    /// The request does not fit the memory budget, and its API has no error code for that or the client should retry.
    #[error(transparent)]
    Memory(#[from] MemoryError),
    /// No such API, or not in that version.
    #[error("API {key} version {version} is not served here")]
    Unsupported {
        /// API key.
        key: i16,
        /// Version of the request.
        version: i16,
    },
    /// A client that wants no answer (acks=0) learns from its closed connection alone that something was refused.
    #[error("a produce request with acks=0 was refused for {refused} partition(s)")]
    Unacknowledged {
        /// Number of partitions.
        refused: usize,
    },
}

/// An answer ready for the wire.
pub type Answer = Result<ResponseFrame, CallError>;

/// Answers one frame of any API but Produce.
pub fn answer(broker: &Broker, requester: &Arc<Requester>, mut frame: Bytes) -> BoxFuture<'static, Answer> {
    let call = match Call::begin(&broker.node, requester, &mut frame) {
        Ok(call) => call,
        Err(error) => return Box::pin(ready(Err(error))),
    };
    match table::find(call.head.api_key) {
        Some(Row { handler: Some(handler), .. }) if call.is_served() => {
            throttle::answer(*handler, broker, call, frame)
        }
        Some(row) if row.key == ApiKey::ApiVersions as i16 => {
            Box::pin(ready(api_versions::unsupported(&call)))
        }
        _ => Box::pin(ready(Err(call.unsupported()))),
    }
}

/// Appends what a frame of Produce brings. `outcomes` is memory that an earlier one gave back.
///
/// # Errors
/// The client could not read any answer.
pub fn begin_produce(
    node: &Arc<Node>,
    requester: &Arc<Requester>,
    mut frame: Bytes,
    outcomes: Outcomes,
) -> Result<Appended, CallError> {
    let call = Call::begin(node, requester, &mut frame)?;
    if !call.is_served() {
        return Err(call.unsupported());
    }
    let (begun, length) = (call.has_quotas().then(Instant::now), frame.len());
    let mut appended = Appended::from_request(call, frame, outcomes)?;
    if let Some(begun) = begun {
        appended.pay(length, begun.elapsed());
    }
    Ok(appended)
}

impl Call {
    /// Reads the head of a frame, and leaves its body.
    fn begin(node: &Arc<Node>, requester: &Arc<Requester>, frame: &mut Bytes) -> Result<Call, CallError> {
        let head = RequestHead::parse(frame)?;
        node.metrics.requests.count(head.api_key);
        if let Some(client_id) = &head.client_id {
            requester.peer.client_id.get_or_init(|| client_id.chars().take(KEPT_CLIENT_ID_CHARS).collect());
        }
        if head.api_key == ApiKey::Produce as i16 || head.api_key == ApiKey::Fetch as i16 {
            requester.carries_records.store(true, Ordering::Relaxed);
        }
        let rights = requester.rights(&node.authorizer);
        // Transaction markers and share state from other brokers must get through, whatever clients do.
        let is_member = requester.peer.member.get().is_some();
        let memory = if is_member { Reservation::unlimited() } else { node.request_memory.reservation() };
        Ok(Call { node: node.clone(), requester: requester.clone(), head, rights, memory })
    }

    /// Address and identity of the client.
    fn peer(&self) -> &Peer {
        &self.requester.peer
    }

    /// What the client may do by now: a request that waits may lose a right.
    fn rights_now(&self) -> Rights {
        self.requester.rights(&self.node.authorizer)
    }

    /// Whether the client may do something with a resource, which is refused otherwise.
    async fn may(&self, operation: AclOperation, kind: AclResourceType, name: &str) -> bool {
        self.learn(operation, kind, [name]).await;
        self.is_allowed(operation, kind, name)
    }

    /// Whether the client may do something with the cluster. If not, another right may do.
    async fn may_on_cluster(&self, operation: AclOperation) -> bool {
        self.learn(operation, AclResourceType::Cluster, [CLUSTER_NAME]).await;
        self.would_allow(operation, AclResourceType::Cluster, CLUSTER_NAME)
    }

    /// Has [`Call::is_allowed`] know about these.
    async fn learn<'a>(
        &self,
        operation: AclOperation,
        kind: AclResourceType,
        names: impl IntoIterator<Item = &'a str>,
    ) {
        self.rights.learn(operation, kind, names).await;
    }

    /// Whether the client may do something with a resource of which that was learnt; it is refused otherwise.
    fn is_allowed(&self, operation: AclOperation, kind: AclResourceType, name: &str) -> bool {
        self.check_table(operation, kind);
        self.rights.allow(operation, kind, name)
    }

    /// The same where nothing is refused: the client does not see a resource, or another right may do.
    fn would_allow(&self, operation: AclOperation, kind: AclResourceType, name: &str) -> bool {
        self.check_table(operation, kind);
        self.rights.would_allow(operation, kind, name)
    }

    fn check_table(&self, operation: AclOperation, kind: AclResourceType) {
        let listed =
            || table::find(self.head.api_key).is_some_and(|row| row.needs.contains(&(operation, kind)));
        debug_assert!(listed(), "the table lacks {operation:?} {kind:?} for API {}", self.head.api_key);
    }

    /// Tells in the trail that the client has changed something.
    fn changed(&self, operation: AclOperation, object: impl Display, change: Option<impl Display>) {
        let (principal, address) = (self.peer().principal.load(), self.peer().remote);
        self.node.trail.changed(&principal, address, operation, object, change);
    }

    fn is_served(&self) -> bool {
        let version = self.head.api_version;
        table::find(self.head.api_key).is_some_and(|row| {
            (row.min..=row.max).contains(&version)
                || version == row.last(true) && self.node.config().unstable_api_versions
        })
    }

    fn unsupported(&self) -> CallError {
        let (key, version) = (self.head.api_key, self.head.api_version);
        debug!(key, version, client = ?self.head.client_id, "request for an API or version that is not served");
        CallError::Unsupported { key, version }
    }
}

/// Requests whose answers are small, or lie in files from the version on that is given.
const SMALL_ANSWERS: &[(ApiKey, i16)] = &[
    (ApiKey::Produce, 0),
    (ApiKey::Fetch, fetch::LEFT_IN_FILES),
    (ApiKey::ListOffsets, 0),
    (ApiKey::ApiVersions, 0),
    (ApiKey::SaslHandshake, 0),
    (ApiKey::SaslAuthenticate, 0),
    (ApiKey::FindCoordinator, 0),
    (ApiKey::OffsetCommit, 0),
    (ApiKey::JoinGroup, 0),
    (ApiKey::SyncGroup, 0),
    (ApiKey::Heartbeat, 0),
    (ApiKey::LeaveGroup, 0),
    (ApiKey::InitProducerId, 0),
    (ApiKey::AddPartitionsToTxn, 0),
    (ApiKey::AddOffsetsToTxn, 0),
    (ApiKey::EndTxn, 0),
    (ApiKey::WriteTxnMarkers, 0),
    (ApiKey::TxnOffsetCommit, 0),
    (ApiKey::ShareAcknowledge, 0),
    (ApiKey::WriteShareGroupState, 0),
];

/// Length in bytes above which a request can have enough entries for a large response, whatever its API.
const LARGE_REQUEST_BYTES: usize = 16 << 10;

/// Whether a frame is a Produce request, which has appended all that it brings when its answer is first waited for.
pub fn is_produce(frame: &[u8]) -> bool {
    frame.starts_with(&(ApiKey::Produce as i16).to_be_bytes())
}

/// Whether the answer to a frame may take much memory.
pub fn may_be_large(frame: &[u8]) -> bool {
    let Some([key @ .., _, _]) = frame.first_chunk::<4>() else { return false };
    let Some([_, _, version @ ..]) = frame.first_chunk::<4>() else { return false };
    let (key, version) = (i16::from_be_bytes(*key), i16::from_be_bytes(*version));
    (frame.len() > LARGE_REQUEST_BYTES && key != ApiKey::Fetch as i16)
        || !SMALL_ANSWERS.iter().any(|(small, from)| *small as i16 == key && version >= *from)
}

/// A client may wait this long at most, whatever it asks for: what waits holds memory.
const MAX_WAIT: Duration = Duration::from_secs(300);

/// The time that a client gives a request, within bounds.
fn request_wait(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)).min(MAX_WAIT)
}

#[cfg(test)]
mod takeover_tests;
