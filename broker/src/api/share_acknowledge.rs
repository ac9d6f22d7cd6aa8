//! ShareAcknowledge, and the parts that ShareFetch also uses. The response waits until the share coordinator
//! has stored the acknowledgements.

use std::{collections::HashSet, sync::Arc};

use kafka_protocol::ResponseError;
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_control::{Refusal, cluster::SHARE_VERSION};
use milena_coordinators::share_partition::{AcknowledgeError, Acknowledgements};
use milena_coordinators_io::share::{
    FINAL_EPOCH, INITIAL_EPOCH, PartitionId, PendingAcknowledgements, Queues, Session, Settings, led_replica,
};
use milena_protocol::{
    StrBytes,
    messages::{
        ShareAcknowledgeRequest, ShareAcknowledgeResponse,
        share_acknowledge_response::{
            LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
        },
    },
};
use milena_replicas::View;
use uuid::Uuid;

use super::{Call, endpoint};

/// Maximum length of a member ID, which is the length of a UUID as text.
const MAX_MEMBER_ID_CHARS: usize = 36;

/// A partition and the result of parsing its acknowledgements: `Ok(None)` if the request has none for the
/// partition.
pub(crate) type Read = (PartitionId, Result<Option<Acknowledgements>, AcknowledgeError>);
/// A partition and the result of applying its acknowledgements in memory. The share coordinator may not have
/// stored them yet.
pub(crate) type Taken = (PartitionId, Result<Option<PendingAcknowledgements>, Refusal>);

/// Handles ShareAcknowledge.
pub(crate) async fn handle(
    call: &Call,
    queues: &Arc<Queues>,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    process(call, queues, &request).await.unwrap_or_else(|error| ShareAcknowledgeResponse {
        error_code: error.code(),
        ..ShareAcknowledgeResponse::default()
    })
}

async fn process(
    call: &Call,
    queues: &Queues,
    request: &ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, ResponseError> {
    let epoch = request.share_session_epoch;
    let (group_id, member_id) = check_consumer(call, &request.group_id, &request.member_id, epoch).await?;
    if epoch == INITIAL_EPOCH {
        return Err(ResponseError::InvalidShareSessionEpoch);
    }
    let (session, settings) =
        (queues.continue_session(group_id, member_id, epoch)?, queues.settings(group_id));
    let mut read = Vec::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let batches = partition.acknowledgement_batches.iter();
            let mut batches =
                batches.map(|batch| (batch.first_offset, batch.last_offset, &*batch.acknowledge_types));
            read.push((
                (topic.topic_id, partition.partition_index),
                read_batches(&mut batches, request.is_renew_ack),
            ));
        }
    }
    let taken = apply_acknowledgements(call, queues, (&*session, &*settings), read).await;
    if epoch == FINAL_EPOCH {
        queues.close_session(&session);
    }
    let (mut responses, mut leaders) = (Vec::<ShareAcknowledgeTopicResponse>::new(), Vec::new());
    for (id, taken) in taken {
        let mut data = PartitionData { partition_index: id.1, ..PartitionData::default() };
        if let Err(refusal) = written(taken).await {
            if let Some((leader_id, leader_epoch)) = leader_for(call, id, &refusal, &mut leaders) {
                data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
            }
            (data.error_code, data.error_message) = code_and_message(refusal);
        }
        match responses.last_mut() {
            Some(topic) if topic.topic_id == id.0 => topic.partitions.push(data),
            _ => responses.push(ShareAcknowledgeTopicResponse { topic_id: id.0, partitions: vec![data] }),
        }
    }
    let endpoints =
        endpoint::of_leaders(call, &call.node.view(), leaders).into_iter().map(|leader| NodeEndpoint {
            node_id: leader.node_id,
            host: StrBytes::from_string(leader.host),
            port: leader.port,
            rack: leader.rack.map(StrBytes::from_string),
        });
    Ok(ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: settings.group.record_lock_duration_ms,
        responses,
        node_endpoints: endpoints.collect(),
        ..ShareAcknowledgeResponse::default()
    })
}

/// Validates and authorizes the consumer. Returns its group ID and member ID.
pub(crate) async fn check_consumer<'a>(
    call: &Call,
    group_id: &'a Option<StrBytes>,
    member_id: &'a Option<StrBytes>,
    epoch: i32,
) -> Result<(&'a str, &'a str), ResponseError> {
    // If share groups are disabled, it is enough to reject the request that opens a share session. The
    // consumer's later requests then fail because it has no session.
    if epoch == INITIAL_EPOCH && call.node.feature_level(SHARE_VERSION) == 0 {
        return Err(ResponseError::UnsupportedVersion);
    }
    let group_id = group_id.as_deref().ok_or(ResponseError::InvalidRequest)?;
    if !call.authorize(AclOperation::Read, AclResourceType::Group, group_id).await {
        return Err(ResponseError::GroupAuthorizationFailed);
    }
    let member_id = member_id.as_deref().filter(|id| (1..=MAX_MEMBER_ID_CHARS).contains(&id.chars().count()));
    Ok((group_id, member_id.ok_or(ResponseError::InvalidRequest)?))
}

/// Parses acknowledgement batches, each given as first offset, last offset and acknowledge types.
pub(crate) fn read_batches(
    batches: &mut dyn Iterator<Item = (i64, i64, &[i8])>,
    may_renew: bool,
) -> Result<Option<Acknowledgements>, AcknowledgeError> {
    let mut all: Option<Acknowledgements> = None;
    for (first, last, types) in batches {
        all.get_or_insert_default().push(first, last, types, may_renew)?;
    }
    Ok(all)
}

/// Fetches and caches the client's permission to read each of these topics.
pub(crate) async fn prefetch_permissions(call: &Call, view: &View, ids: Vec<Uuid>) {
    let names: Vec<&str> =
        ids.iter().filter_map(|id| view.image.topic_by_id(*id)).map(|topic| &*topic.name).collect();
    call.prefetch_permissions(AclOperation::Read, AclResourceType::Topic, names).await;
}

/// Applies a consumer's parsed acknowledgements to the share partitions that this broker leads, without
/// waiting for the share coordinator to store them.
pub(crate) async fn apply_acknowledgements(
    call: &Call,
    queues: &Queues,
    (session, settings): (&Session, &Settings),
    mut read: Vec<Read>,
) -> Vec<Taken> {
    // As in Kafka, only the last entry for a partition counts.
    let mut seen = HashSet::new();
    read.reverse();
    read.retain(|(id, _)| seen.insert(*id));
    read.reverse();
    let view = call.node.view();
    if call.permissions.uses_rbac() {
        prefetch_permissions(call, &view, read.iter().map(|((topic_id, _), _)| *topic_id).collect()).await;
    }
    let may_read = |topic: &str| call.is_allowed(AclOperation::Read, AclResourceType::Topic, topic);
    let take = |id, read: Result<Option<Acknowledgements>, AcknowledgeError>| {
        let acknowledgements = read.map_err(Queues::refusal)?;
        match (led_replica(&view, id, &may_read), acknowledgements) {
            (Ok(replica), Some(some)) => queues.acknowledge(session, replica, &some, settings).map(Some),
            (Err(refusal), some) if some.is_some() || refusal.code != ResponseError::NotLeaderOrFollower => {
                Err(refusal)
            }
            _ => Ok(None),
        }
    };
    read.into_iter().map(|(id, read)| (id, take(id, read))).collect()
}

/// Waits until a partition's acknowledgements are stored.
pub(crate) async fn written(taken: Result<Option<PendingAcknowledgements>, Refusal>) -> Result<(), Refusal> {
    let Some(unwritten) = taken? else { return Ok(()) };
    unwritten.written().await
}

/// If the error is about leadership, returns the current leader and its epoch, and adds the leader to
/// `leaders`.
pub(crate) fn leader_for(
    call: &Call,
    (topic_id, index): PartitionId,
    refusal: &Refusal,
    leaders: &mut Vec<i32>,
) -> Option<(i32, i32)> {
    if !matches!(refusal.code, ResponseError::NotLeaderOrFollower | ResponseError::FencedStateEpoch) {
        return None;
    }
    let view = call.node.view();
    if view.hosted.partition(topic_id, index).is_some_and(|replica| replica.may_be_ingress()) {
        call.require_true_leaders();
        // Clients ignore a hint with the epoch that they already know, so let them ask for metadata.
        return Some((-1, -1));
    }
    let state = view.image.topic_by_id(topic_id).and_then(|topic| topic.partition(index));
    let Some((Some(leader), epoch)) = state.map(|state| call.node.leader_of(topic_id, index, state)) else {
        return Some((-1, -1));
    };
    leaders.push(leader);
    Some((leader, epoch))
}

/// Returns the error code and message to send to the client. As in Kafka, FENCED_STATE_EPOCH, which means
/// that the group's offsets were reset, is sent as NOT_LEADER_OR_FOLLOWER.
pub(crate) fn code_and_message(refusal: Refusal) -> (i16, Option<StrBytes>) {
    let is_reset = refusal.code == ResponseError::FencedStateEpoch;
    let code = if is_reset { ResponseError::NotLeaderOrFollower } else { refusal.code };
    (code.code(), Some(StrBytes::from_string(refusal.message)))
}
