//! DescribeTransactions and ListTransactions (KIP-664), for the transactional IDs that this broker
//! coordinates.

use kafka_protocol::{
    ResponseError,
    messages::{
        DescribeTransactionsRequest, DescribeTransactionsResponse, ListTransactionsRequest,
        ListTransactionsResponse, ProducerId, TopicName, TransactionalId, describe_transactions_response,
        list_transactions_response,
    },
    protocol::StrBytes,
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_coordinators::{
    groups::consumer::name_filter,
    transactions::{Error, State, Transaction},
};
use milena_coordinators_io::{Coordinators, handle_outcomes_request};
use milena_mirror_io::Mirrors;
use milena_protocol::tags::OUTCOMES_TAG;
use milena_replicas::clock;

use super::{Call, memory::ENTRY_BYTES, strings::text};

/// Handles DescribeTransactions.
pub(crate) async fn describe(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let mut states = Vec::with_capacity(request.transactional_ids.len());
    let (describe, kind) = (AclOperation::Describe, AclResourceType::TransactionalId);
    for id in request.transactional_ids {
        if !call.authorize(describe, kind, &id).await {
            let code = ResponseError::TransactionalIdAuthorizationFailed.code();
            let refused = describe_transactions_response::TransactionState::default().with_error_code(code);
            states.push(refused.with_transactional_id(id));
            continue;
        }
        // While a KafkaMirror proxies transactions to its source cluster, clients get the transaction's state
        // from that cluster. Other brokers always get the state of the local coordinator.
        let at_source =
            if call.peer().is_broker() { None } else { mirrors.relay.describe_transaction(&id).await.ok() };
        let found = match at_source {
            Some(state) => Ok(Some(state)),
            None => coordinators.transactions.with(&id, |here, _, _| here.describe(&id).map(described)).await,
        };
        let mut state = match found {
            _ if id.is_empty() => refused(Error::InvalidRequest),
            Ok(found) => found.unwrap_or_else(|| refused(Error::TransactionalIdNotFound)),
            Err(error) => refused(error),
        };
        let topics =
            state.topics.iter().map(|one| ENTRY_BYTES + 2 * one.topic.len() + 8 * one.partitions.len());
        if !call.memory.grow(topics.sum()) {
            break;
        }
        let topic = AclResourceType::Topic;
        call.prefetch_permissions(describe, topic, state.topics.iter().map(|one| one.topic.as_str())).await;
        state.topics.retain(|one| call.would_allow(describe, topic, &one.topic));
        states.push(state.with_transactional_id(id));
    }
    DescribeTransactionsResponse::default().with_transaction_states(states)
}

fn refused(error: Error) -> describe_transactions_response::TransactionState {
    describe_transactions_response::TransactionState::default().with_error_code(error.code())
}

fn described(transaction: &Transaction) -> describe_transactions_response::TransactionState {
    let topics = transaction.partitions.iter().map(|(topic, partitions)| {
        describe_transactions_response::TopicData::default()
            .with_topic(TopicName(text(&**topic)))
            .with_partitions(partitions.iter().copied().collect())
    });
    describe_transactions_response::TransactionState::default()
        .with_transaction_state(StrBytes::from_static_str(transaction.state.name()))
        .with_transaction_timeout_ms(transaction.timeout_ms)
        .with_transaction_start_time_ms(transaction.started_ms)
        .with_producer_id(ProducerId(transaction.producer.id))
        .with_producer_epoch(transaction.producer.epoch)
        .with_topics(topics.collect())
}

/// Handles ListTransactions.
pub(crate) async fn list(
    call: &Call,
    coordinators: &Coordinators,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    if call.peer().is_broker()
        && let Some(queries) = request.unknown_tagged_fields.get(&OUTCOMES_TAG)
    {
        let verdicts = handle_outcomes_request(coordinators, queries).await.unwrap_or_default();
        return ListTransactionsResponse::default().with_unknown_tagged_field(OUTCOMES_TAG, verdicts);
    }
    // Kafka also has 2 transient states, in which it never lists a transaction.
    let is_known = |name: &StrBytes| {
        matches!(name.as_str(), "Dead" | "PrepareEpochFence")
            || State::ALL.iter().any(|state| state.name() == name.as_str())
    };
    let (states, unknown): (Vec<StrBytes>, Vec<StrBytes>) =
        request.state_filters.into_iter().partition(is_known);
    if states.is_empty() && !unknown.is_empty() {
        return ListTransactionsResponse::default().with_unknown_state_filters(unknown);
    }
    let pattern = request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
    let Ok(is_named) = pattern.map(name_filter).transpose() else {
        let code = ResponseError::InvalidRegularExpression.code();
        return ListTransactionsResponse::default().with_error_code(code);
    };
    let is_named = |id: &str| is_named.as_ref().is_none_or(|is_named| is_named(id));
    let now_ms = clock::now_ms();
    let is_wanted = |transaction: &Transaction| {
        let producers = &request.producer_id_filters;
        let lasted_ms = now_ms.saturating_sub(transaction.started_ms);
        let is_open = transaction.state == State::Ongoing || transaction.state.is_ending();
        (states.is_empty() || states.iter().any(|state| state.as_str() == transaction.state.name()))
            && (producers.is_empty() || producers.iter().any(|id| id.0 == transaction.producer.id))
            && (request.duration_filter < 0 || (is_open && lasted_ms > request.duration_filter))
    };
    let mut listed: Vec<list_transactions_response::TransactionState> = Vec::new();
    let looked = coordinators.transactions.each(|coordinator| {
        let wanted = coordinator.list().filter(|(id, transaction)| is_named(id) && is_wanted(transaction));
        listed.extend(wanted.map(|(id, transaction)| {
            list_transactions_response::TransactionState::default()
                .with_transactional_id(TransactionalId(text(&**id)))
                .with_producer_id(ProducerId(transaction.producer.id))
                .with_transaction_state(StrBytes::from_static_str(transaction.state.name()))
        }));
    });
    let (describe, kind) = (AclOperation::Describe, AclResourceType::TransactionalId);
    call.prefetch_permissions(describe, kind, listed.iter().map(|one| one.transactional_id.as_str())).await;
    listed.retain(|one| call.would_allow(describe, kind, &one.transactional_id));
    match looked {
        Ok(()) => ListTransactionsResponse::default()
            .with_transaction_states(listed)
            .with_unknown_state_filters(unknown),
        Err(error) => ListTransactionsResponse::default().with_error_code(error.code()),
    }
}
