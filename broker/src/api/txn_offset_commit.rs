//! TxnOffsetCommit: stores offsets that take effect when a producer's transaction commits.

use std::collections::BTreeSet;

use kafka_protocol::{
    ResponseError,
    messages::{
        TopicName,
        offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_commit_response::OffsetCommitResponseTopic,
    },
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_control::cluster::ClusterImage;
use milena_coordinators::{
    Guard,
    groups::{
        Error, Response,
        offsets::{CommitRequest, CommittedTopic},
    },
    transactions,
    transactions::{Generation, Producer, Topics},
};
use milena_coordinators_io::{Coordinators, Membership, OFFSETS_TOPIC, join};
use milena_mirror_io::{
    Mirrors,
    coordinators::{InTransaction, NotProxied},
};
use milena_protocol::messages::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
    txn_offset_commit_request::TxnOffsetCommitRequestTopic,
    txn_offset_commit_response::{TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic},
};

use super::{
    Call,
    offset_commit::{
        fill, fill_proxied, has_partitions, may_not_commit, name_by_id, prefetch_read_permissions,
        retry_unknown, split,
    },
    strings::owned,
};

/// First version in which a commit implicitly adds the group to the transaction (KIP-890).
const ADDS_PARTITIONS: i16 = 5;
/// First version whose clients retry COORDINATOR_LOAD_IN_PROGRESS (KAFKA-7296).
const RETRIES_LOADING: i16 = 2;
/// First version whose clients understand TRANSACTION_ABORTABLE.
const KNOWS_ABORTABLE: i16 = 4;
/// First version that identifies topics by ID, and whose clients understand GROUP_ID_NOT_FOUND and
/// STALE_MEMBER_EPOCH (KIP-1319).
const TOPIC_IDS: i16 = 6;

/// Handles TxnOffsetCommit.
pub(crate) async fn handle(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    mut request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let is_known = |image: &ClusterImage, topic: &TxnOffsetCommitRequestTopic| {
        let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
        has_partitions(image, &topic.name, topic.topic_id, indexes)
    };
    let caught_up =
        call.node.catch_up_unless(|image| request.topics.iter().all(|topic| is_known(image, topic))).await;
    let view = call.node.view();
    let by_id = call.head.api_version >= TOPIC_IDS;
    if by_id {
        request.topics.iter_mut().for_each(|topic| topic.name = name_by_id(&view, topic.topic_id).0);
    }
    let (mut topics, mut responses) = (Vec::new(), Vec::with_capacity(request.topics.len()));
    let refused = if !call
        .authorize(AclOperation::Write, AclResourceType::TransactionalId, &request.transactional_id)
        .await
    {
        Some(ResponseError::TransactionalIdAuthorizationFailed)
    } else if !call.authorize(AclOperation::Read, AclResourceType::Group, &request.group_id).await {
        Some(ResponseError::GroupAuthorizationFailed)
    } else {
        prefetch_read_permissions(call, request.topics.iter().map(|topic| topic.name.as_str())).await;
        None
    };
    for topic in request.topics {
        let refused = refused.or_else(|| may_not_commit(call, &topic.name, by_id));
        let (known, reply) = split(&view, plain(topic), refused);
        topics.extend(known);
        responses.push(reply);
    }
    if caught_up.is_err() {
        retry_unknown(&mut responses);
    }
    // A request that may commit nothing must not open the transaction.
    if topics.is_empty() {
        return response(responses, call.head.api_version);
    }
    let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };
    let commit = CommitRequest {
        group_id: request.group_id.to_string(),
        generation_id: request.generation_id_or_member_epoch,
        member_id: request.member_id.to_string(),
        group_instance_id: owned(request.group_instance_id),
        retention_time_ms: None,
        knows_group_id_not_found: by_id,
        topics,
    };
    let (id, version) = (request.transactional_id.as_str(), call.head.api_version);
    let mut joined = join_transaction(call, coordinators, id, producer, &commit.group_id).await;
    if joined.is_ok()
        && version >= ADDS_PARTITIONS
        && let Err(NotProxied::Failed(code)) = mirrors.relay.add_offsets(id, producer, &commit.group_id).await
    {
        joined = Err(code);
    }
    match joined {
        Ok(guard) => {
            let transaction = InTransaction { id, producer, guard, version };
            if !fill_proxied(&mut responses, mirrors.relay.commit(&commit, Some(transaction)).await) {
                fill(&mut responses, commit_for(call, coordinators, commit, producer, guard).await);
            }
        }
        Err(code) => _ = fill_proxied(&mut responses, Err(NotProxied::Failed(code))),
    }
    response(responses, call.head.api_version)
}

/// Ensures that the group's partition of `__consumer_offsets` is part of the transaction. Returns a
/// [`Guard`], which tells the log what to check about the producer when it appends the offsets. On failure,
/// returns a Kafka error code.
async fn join_transaction(
    call: &Call,
    coordinators: &Coordinators,
    id: &str,
    producer: Producer,
    group_id: &str,
) -> Result<Guard, i16> {
    if group_id.is_empty() {
        return Err(Error::InvalidGroupId.code());
    }
    let adds = call.head.api_version >= ADDS_PARTITIONS;
    if !adds && !call.node.config().transaction_verification {
        return Ok(Guard::Epoch);
    }
    // First wait until this broker is the group's coordinator. Otherwise it could skip the verification
    // below, become the coordinator just afterward, and accept offsets that are not part of the transaction.
    coordinators.groups.check_here(group_id).await.map_err(Error::code)?;
    let partition = coordinators.groups.replica_of(group_id).ok_or(Error::NotCoordinator.code())?;
    let default_guard = if adds { Guard::Epoch } else { Guard::Open };
    let Some(now) = partition.guard(producer) else { return Ok(default_guard) };
    let membership = Membership {
        id: id.to_owned(),
        producer,
        partitions: Topics::from([(OFFSETS_TOPIC.into(), BTreeSet::from([partition.index]))]),
        generation: if adds { Generation::EpochPerTransaction } else { Generation::First },
    };
    let code = join(coordinators, &membership).await.into_values().next().unwrap_or_default();
    if code == 0 {
        let has_ended = !adds && partition.guard(producer).is_some_and(|later| later != now);
        // If the transaction has ended, fail before the offsets reach the group coordinator. Otherwise the
        // log would reject the offsets, and a rejected write also discards all of the coordinator's later
        // changes.
        return match has_ended {
            true => Err(Error::CoordinatorNotAvailable.code()),
            false => Ok(if adds { default_guard } else { now }),
        };
    }
    let is = |errors: &[transactions::Error]| errors.iter().any(|error| error.code() == code);
    // COORDINATOR_NOT_AVAILABLE makes the client find the group's coordinator again and retry.
    if is(&[transactions::Error::NotCoordinator, transactions::Error::CoordinatorLoadInProgress]) {
        return Err(Error::CoordinatorNotAvailable.code());
    }
    Err(code)
}

/// Replaces an error that clients of this version do not expect, and therefore treat as fatal.
fn compatible_code(code: i16, version: i16) -> i16 {
    use ResponseError::*;
    match ResponseError::try_from_code(code) {
        Some(ProducerFenced) => InvalidProducerEpoch.code(),
        Some(TransactionAbortable) if version < KNOWS_ABORTABLE => InvalidTxnState.code(),
        Some(ConcurrentTransactions) if version < ADDS_PARTITIONS => CoordinatorNotAvailable.code(),
        Some(CoordinatorLoadInProgress) if version < RETRIES_LOADING => CoordinatorNotAvailable.code(),
        _ => code,
    }
}

async fn commit_for(
    call: &Call,
    coordinators: &Coordinators,
    commit: CommitRequest,
    producer: Producer,
    guard: Guard,
) -> Result<Vec<CommittedTopic>, Error> {
    let groups = &coordinators.groups;
    let group_id = commit.group_id.clone();
    // Check the producer epoch here, before the offsets reach the group coordinator. Otherwise the log could
    // reject the coordinator's write, and the coordinator would then have to discard every change that it
    // made after that write too.
    if let Some(partition) = groups.replica_of(&group_id).filter(|partition| partition.is_leader())
        && partition.check_producer(producer, None).is_err()
    {
        return Err(Error::InvalidProducerEpoch);
    }
    let committed = groups.ask(&group_id, |coordinator, token, now_ms, effects| {
        call.admit_group(coordinator, &group_id);
        coordinator.commit_in_transaction(commit, producer, guard, token, now_ms, effects);
    });
    match committed.await? {
        Response::Commit(outcome) => outcome,
        _ => Err(Error::UnknownServerError),
    }
}

/// Converts a topic to OffsetCommit's type, so that both APIs share their code.
fn plain(topic: TxnOffsetCommitRequestTopic) -> OffsetCommitRequestTopic {
    let partitions = topic.partitions.into_iter().map(|partition| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(partition.partition_index)
            .with_committed_offset(partition.committed_offset)
            .with_committed_leader_epoch(partition.committed_leader_epoch)
            .with_committed_metadata(partition.committed_metadata)
    });
    OffsetCommitRequestTopic::default()
        .with_name(TopicName(topic.name))
        .with_topic_id(topic.topic_id)
        .with_partitions(partitions.collect())
}

fn response(responses: Vec<OffsetCommitResponseTopic>, version: i16) -> TxnOffsetCommitResponse {
    let topic = |topic: OffsetCommitResponseTopic| {
        let partitions = topic.partitions.iter().map(|partition| TxnOffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code: compatible_code(partition.error_code, version),
        });
        TxnOffsetCommitResponseTopic {
            name: topic.name.0,
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        }
    };
    TxnOffsetCommitResponse { throttle_time_ms: 0, topics: responses.into_iter().map(topic).collect() }
}
