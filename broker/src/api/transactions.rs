//! AddPartitionsToTxn, AddOffsetsToTxn and EndTxn: a transactional producer's requests to its coordinator.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

use kafka_protocol::{
    ResponseError,
    messages::{
        AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
        AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse, ProducerId,
        add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction},
        add_partitions_to_txn_response::{
            AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
        },
    },
};
use milena_auth::acl::{AclOperation, AclResourceType, CLUSTER_NAME};
use milena_control::cluster::ClusterImage;
use milena_coordinators::transactions::{Add, End, Error, Generation, Producer, Topics};
use milena_coordinators_io::{Coordinators, OFFSETS_TOPIC, TransactionCoordinator, new_producer_id};
use milena_mirror_io::{
    Mirrors,
    coordinators::{NotProxied, proxied_response},
};
use milena_node::{memory::ClientState, topics};
use milena_protocol::tags::ANCHOR_TAG;

use super::Call;

/// First version of AddPartitionsToTxn with multiple transactions per request (KIP-890). This version is
/// meant for brokers and needs the ClusterAction permission. Some clients use it too, because they always
/// send the highest version.
const BATCHED: i16 = 4;
/// First version of EndTxn that bumps the producer epoch after each transaction.
const EPOCH_PER_TRANSACTION: i16 = 5;
/// First version whose clients understand PRODUCER_FENCED.
const KNOWS_FENCED: i16 = 2;
/// The first version of EndTxn whose clients know TRANSACTION_ABORTABLE.
const END_KNOWS_ABORTABLE: i16 = 4;

/// Returns the error code to send to the client. Request versions below `knows_fenced` do not have
/// PRODUCER_FENCED, so they get INVALID_PRODUCER_EPOCH instead.
pub(crate) fn code(call: &Call, code: i16, knows_fenced: i16) -> i16 {
    let is_unknown = code == Error::ProducerFenced.code() && call.head.api_version < knows_fenced;
    if is_unknown { ResponseError::InvalidProducerEpoch.code() } else { code }
}

/// Handles AddPartitionsToTxn.
pub(crate) async fn add_partitions(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    if call.head.api_version >= BATCHED {
        if !call.authorize(AclOperation::ClusterAction, AclResourceType::Cluster, CLUSTER_NAME).await {
            let refused = ResponseError::ClusterAuthorizationFailed.code();
            return AddPartitionsToTxnResponse::default().with_error_code(refused);
        }
        let mut results = Vec::with_capacity(request.transactions.len());
        for transaction in request.transactions {
            let id = transaction.transactional_id.clone();
            let topics = add_to_one(call, coordinators, mirrors, transaction).await;
            results.push(
                AddPartitionsToTxnResult::default().with_transactional_id(id).with_topic_results(topics),
            );
        }
        return AddPartitionsToTxnResponse::default().with_results_by_transaction(results);
    }
    let transaction = AddPartitionsToTxnTransaction::default()
        .with_transactional_id(request.v3_and_below_transactional_id)
        .with_producer_id(request.v3_and_below_producer_id)
        .with_producer_epoch(request.v3_and_below_producer_epoch)
        .with_topics(request.v3_and_below_topics);
    let topics = match refused(call, &transaction).await {
        Some(refused) => refused,
        None => add_to_one(call, coordinators, mirrors, transaction).await,
    };
    AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics)
}

/// Returns the error response if the client may not write to the transactional ID or to one of the topics.
async fn refused(
    call: &Call,
    transaction: &AddPartitionsToTxnTransaction,
) -> Option<Vec<AddPartitionsToTxnTopicResult>> {
    if !may_write(call, &transaction.transactional_id).await {
        let code = ResponseError::TransactionalIdAuthorizationFailed.code();
        return Some(build_response(&transaction.topics, |_, _| code));
    }
    let (write, kind) = (AclOperation::Write, AclResourceType::Topic);
    call.prefetch_permissions(write, kind, transaction.topics.iter().map(|topic| topic.name.as_str())).await;
    let image = call.node.view().image.clone();
    let may = |topic: &str| {
        call.is_allowed(write, kind, topic) && !image.topic(topic).is_some_and(|topic| topic.is_internal())
    };
    if transaction.topics.iter().all(|topic| may(&topic.name)) {
        return None;
    }
    let exists = |topic: &str, index| image.topic(topic).is_some_and(|topic| topic.has_partition(index));
    Some(build_response(&transaction.topics, |topic, index| match may(topic) {
        false => ResponseError::TopicAuthorizationFailed.code(),
        true if exists(topic, index) => ResponseError::OperationNotAttempted.code(),
        true => ResponseError::UnknownTopicOrPartition.code(),
    }))
}

async fn may_write(call: &Call, transactional_id: &str) -> bool {
    call.authorize(AclOperation::Write, AclResourceType::TransactionalId, transactional_id).await
}

async fn add_to_one(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    transaction: AddPartitionsToTxnTransaction,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let id = transaction.transactional_id.to_string();
    let producer = Producer { id: transaction.producer_id.0, epoch: transaction.producer_epoch };
    if transaction.verify_only {
        if transaction.unknown_tagged_fields.contains_key(&ANCHOR_TAG)
            && let Err(NotProxied::Failed(code)) = mirrors.relay.anchor_offsets(&id, producer).await
        {
            return build_response(&transaction.topics, |_, _| code);
        }
        let verified = coordinators.transactions.with(&id, |coordinator, _, _| {
            build_response(&transaction.topics, |topic, index| {
                coordinator.verify(&id, producer, topic, index).map_or_else(Error::code, |()| 0)
            })
        });
        return verified
            .await
            .unwrap_or_else(|error| build_response(&transaction.topics, |_, _| error.code()));
    }
    let has_all = |image: &ClusterImage| {
        transaction
            .topics
            .iter()
            .all(|topic| image.has_partitions(&topic.name, topic.partitions.iter().copied()))
    };
    if call.node.catch_up_unless(has_all).await.is_err() {
        return build_response(&transaction.topics, |_, _| Error::CoordinatorLoadInProgress.code());
    }
    let image = call.node.view().image.clone();
    let exists = |topic: &str, index| image.topic(topic).is_some_and(|topic| topic.has_partition(index));
    let mut partitions = Topics::new();
    let mut all_exist = true;
    for topic in &transaction.topics {
        let indexes: &mut BTreeSet<i32> = partitions.entry(topic.name.as_str().into()).or_default();
        indexes.extend(&topic.partitions);
        all_exist &= topic.partitions.iter().all(|index| exists(&topic.name, *index));
    }
    if !all_exist {
        return build_response(&transaction.topics, |topic, index| match exists(topic, index) {
            true => ResponseError::OperationNotAttempted.code(),
            false => ResponseError::UnknownTopicOrPartition.code(),
        });
    }
    // Adding a partition counts against the memory budget for producer state even if the producer never
    // writes to it, because the commit or abort marker creates producer state there.
    let admits = |(topic, indexes): (&Arc<str>, &BTreeSet<i32>)| {
        let mut replicas = indexes.iter().filter_map(|index| call.node.partition(topic, *index));
        replicas.all(|replica| call.admit_to_transaction(&replica, producer.id))
    };
    if ClientState::Producers.is_full() && !partitions.iter().all(admits) {
        return build_response(&transaction.topics, |_, _| call.add_partitions_refusal().code());
    }
    // If a broker sent this request, it adds the partitions on behalf of a producer that bumps its epoch in
    // every transaction (KIP-890). A producer that sends AddPartitionsToTxn itself keeps its epoch, even if
    // it uses the request version meant for brokers.
    let is_implicit = call.head.api_version >= BATCHED && call.peer().is_broker();
    let generation = if is_implicit { Generation::EpochPerTransaction } else { Generation::First };
    let code = add(call, coordinators, mirrors, Add { id, producer, partitions, generation }, None).await;
    build_response(&transaction.topics, |_, _| code)
}

/// Returns the number of the request's connection if it is a producer's own. Brokers and mirrors act for producers
/// on pooled connections, whose age says nothing about a request. Brokers use the internal port, which gives no number.
fn producer_connection(call: &Call) -> Option<u64> {
    let is_mirror = call.peer().software.lock().as_ref().is_some_and(|(name, _)| name == "milena");
    call.requester.connection_number.filter(|_| !is_mirror)
}

/// Adds partitions to a transaction and returns Kafka's error code. `group_id` is set for AddOffsetsToTxn.
async fn add(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    request: Add,
    group_id: Option<&str>,
) -> i16 {
    let (id, producer, connection) = (request.id.clone(), request.producer, producer_connection(call));
    let record_connection = |coordinator: &mut TransactionCoordinator| {
        if let Some(connection) = connection {
            coordinator.record_connection(&id, producer, connection);
        }
    };
    // A mirror's source opens the transaction first, but this coordinator may learn of the producer only from the
    // source's response. So record the connection both before and after proxying.
    let proxy = async {
        coordinators.transactions.with(&id, |coordinator, _, _| record_connection(coordinator)).await?;
        mirrors.relay.add(call.head.api_version, &request, group_id).await?;
        coordinators.transactions.with(&id, |coordinator, _, _| record_connection(coordinator)).await?;
        Ok(0)
    };
    if let Some(code) = proxied_response(proxy.await, |error| code(call, error, KNOWS_FENCED)) {
        return code;
    }
    let added = coordinators.transactions.ask(&id, |coordinator, token, now_ms, effects| {
        record_connection(coordinator);
        coordinator.add_partitions(request, token, now_ms, effects);
    });
    added.await.and_then(|added| added).map_or_else(|error| code(call, error.code(), KNOWS_FENCED), |_| 0)
}

fn build_response(
    topics: &[AddPartitionsToTxnTopic],
    code: impl Fn(&str, i32) -> i16,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let of_topic = |topic: &AddPartitionsToTxnTopic| {
        let of_partition = |index: &i32| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(*index)
                .with_partition_error_code(code(&topic.name, *index))
        };
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name.clone())
            .with_results_by_partition(topic.partitions.iter().map(of_partition).collect())
    };
    topics.iter().map(of_topic).collect()
}

/// Handles AddOffsetsToTxn, which adds the group's partition of `__consumer_offsets` to the transaction.
pub(crate) async fn add_offsets(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let refused = if !may_write(call, &request.transactional_id).await {
        Some(ResponseError::TransactionalIdAuthorizationFailed)
    } else if !call.authorize(AclOperation::Read, AclResourceType::Group, &request.group_id).await {
        Some(ResponseError::GroupAuthorizationFailed)
    } else {
        None
    };
    if let Some(refused) = refused {
        return AddOffsetsToTxnResponse::default().with_error_code(refused.code());
    }
    let made = topics::ensure(&call.node, OFFSETS_TOPIC).await.ok();
    let Some(index) = made.and_then(|_| coordinators.groups.index(&request.group_id)) else {
        let code = ResponseError::CoordinatorNotAvailable.code();
        return AddOffsetsToTxnResponse::default().with_error_code(code);
    };
    let add_request = Add {
        id: request.transactional_id.to_string(),
        producer: Producer { id: request.producer_id.0, epoch: request.producer_epoch },
        partitions: Topics::from([(OFFSETS_TOPIC.into(), BTreeSet::from([index]))]),
        generation: Generation::First,
    };
    let code = add(call, coordinators, mirrors, add_request, Some(&request.group_id)).await;
    AddOffsetsToTxnResponse::default().with_error_code(code)
}

/// Handles EndTxn.
pub(crate) async fn end(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    request: EndTxnRequest,
) -> EndTxnResponse {
    if !may_write(call, &request.transactional_id).await {
        return end_response(None, ResponseError::TransactionalIdAuthorizationFailed.code());
    }
    let has_epoch = call.head.api_version >= EPOCH_PER_TRANSACTION;
    let request = End {
        id: request.transactional_id.to_string(),
        producer: Producer { id: request.producer_id.0, epoch: request.producer_epoch },
        is_commit: request.committed,
        generation: if has_epoch { Generation::EpochPerTransaction } else { Generation::First },
        new_id: new_producer_id(),
    };
    let proxied = mirrors.relay.end(call.head.api_version, &request, producer_connection(call)).await;
    if matches!(proxied, Err(NotProxied::Failed(_))) {
        // The proxy rejects a delayed request, but cannot close its connection.
        _ = coordinators
            .transactions
            .with(&request.id, |it, _, _| check_connection(call, it, &request))
            .await;
    }
    let proxied = proxied.map(|next| end_response(next, 0));
    if let Some(response) =
        proxied_response(proxied, |error| end_response(None, code(call, error, KNOWS_FENCED)))
    {
        return response;
    }
    let ended = coordinators.transactions.ask(&request.id, |coordinator, token, now_ms, effects| {
        // Check under the lock, because the next transaction may have begun while the request waited.
        match check_connection(call, coordinator, &request) {
            Ok(()) => coordinator.end(&request, token, now_ms, effects),
            Err(error) => effects.replies.push((token, Err(error))),
        }
    });
    let (producer, code) = match ended.await.and_then(|response| response) {
        Ok(producer) => (Some(producer).filter(|_| has_epoch), 0),
        // Older clients abort after this error, and then continue.
        Err(Error::TransactionAbortable) if call.head.api_version < END_KNOWS_ABORTABLE => {
            (None, Error::InvalidProducerIdMapping.code())
        }
        Err(error) => (None, code(call, error.code(), KNOWS_FENCED)),
    };
    end_response(producer, code)
}

/// Fails and closes the connection if the request may be meant for an earlier transaction. A client that still
/// waits, such as Flink's committer, then retries on a new connection. After an error code, it would reuse this one.
fn check_connection(call: &Call, coordinator: &TransactionCoordinator, request: &End) -> Result<(), Error> {
    if producer_connection(call).is_some_and(|connection| coordinator.may_be_delayed(request, connection)) {
        call.requester.must_close.store(true, Ordering::Relaxed);
        return Err(Error::CoordinatorNotAvailable);
    }
    Ok(())
}

fn end_response(producer: Option<Producer>, code: i16) -> EndTxnResponse {
    let producer = producer.unwrap_or(Producer { id: -1, epoch: -1 });
    EndTxnResponse::default()
        .with_error_code(code)
        .with_producer_id(ProducerId(producer.id))
        .with_producer_epoch(producer.epoch)
}
