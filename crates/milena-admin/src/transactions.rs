//! Lists open transactions, and aborts hanging and abandoned ones.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::{
    ResponseError,
    messages::{
        DescribeProducersRequest, DescribeTransactionsRequest, FindCoordinatorRequest, InitProducerIdRequest,
        ListTransactionsRequest, TopicName, TransactionalId, WriteTxnMarkersRequest,
        describe_producers_request::TopicRequest,
        describe_producers_response::ProducerState,
        write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic},
    },
};
use milena_protocol::tags::ONLY_HANGING_TAG;
use serde::Serialize;

use crate::{Cluster, Error, Resource, Result};

/// The states of unfinished transactions, which block `read_committed` consumers.
const OPEN_TRANSACTION_STATES: [&str; 3] = ["Ongoing", "PrepareCommit", "PrepareAbort"];

/// An open transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Transaction {
    /// The producer's `transactional.id`.
    pub transactional_id: String,
    /// The state, such as `Ongoing`.
    pub state: String,
    /// The producer id.
    pub producer_id: i64,
    /// The start time, in milliseconds since the Unix epoch.
    pub start: Option<i64>,
    /// The timeout after which the coordinator aborts the transaction, in milliseconds.
    pub timeout: i32,
    /// The partitions in the transaction, by topic.
    pub partitions: BTreeMap<String, Vec<i32>>,
}

impl Cluster {
    /// Returns all open transactions, oldest first.
    ///
    /// # Errors
    /// Fails if any broker does not respond, because its transactions would be missing.
    pub async fn open_transactions(&self) -> Result<Vec<Transaction>> {
        let mut shares = Vec::new();
        for (broker, response) in self.ask_all(&ListTransactionsRequest::default(), i16::MAX).await? {
            let response = response?;
            Error::check(response.error_code, None, || {
                Resource::Other(format!("transactions of broker {broker}"))
            })?;
            let mut listed = response.transaction_states;
            listed.retain(|listed| OPEN_TRANSACTION_STATES.contains(&listed.transaction_state.as_str()));
            if !listed.is_empty() {
                shares.push((broker, listed.into_iter().map(|listed| listed.transactional_id).collect()));
            }
        }
        let describe = |(broker, ids)| self.transactions_at(broker, ids);
        let mut open = Vec::new();
        for found in join_all(shares.into_iter().map(describe)).await {
            open.extend(found?);
        }
        open.sort_by_key(|transaction| transaction.start);
        Ok(open)
    }

    /// Aborts the hanging transaction that starts at `offset` of a partition.
    ///
    /// # Errors
    /// Fails if no open transaction starts there, or if its coordinator can still end it.
    pub async fn abort_hanging_transaction(&self, topic: &str, index: i32, offset: i64) -> Result<()> {
        self.retry(|| self.try_abort(topic, index, offset)).await
    }

    /// Fences the producer of a transaction, which aborts the transaction unless it is already committing.
    ///
    /// # Errors
    /// Fails if the user may not write with the transactional ID.
    pub async fn terminate_transaction(&self, id: &str) -> Result<()> {
        let what = || Resource::TransactionalId(id.to_string());
        let find = FindCoordinatorRequest::default().with_key(id.to_owned().into()).with_key_type(1);
        // No transaction uses this timeout, so it only has to be valid.
        let init = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(id.to_owned().into())))
            .with_transaction_timeout_ms(1);
        let mut backoff = self.backoff();
        loop {
            let found = self.ask_any(&find, 3).await?;
            let code = match found.error_code {
                0 => self.ask(found.node_id.0, &init, 4).await?.error_code,
                code => code,
            };
            match Error::check(code, None, what) {
                Err(error) if error.is_retriable() || error.is(ResponseError::ConcurrentTransactions) => {
                    backoff.pause(error).await?;
                }
                result => return result,
            }
        }
    }

    async fn try_abort(&self, topic: &str, index: i32, offset: i64) -> Result<()> {
        let (what, name) =
            (Resource::Other(format!("partition {topic}-{index}")), TopicName(topic.to_owned().into()));
        let partition = self.topic(topic).await?.partitions.into_iter().find(|it| it.partition == index);
        let leader = partition.ok_or_else(|| Error::Missing(what.clone()))?.leader;
        let leader = leader.ok_or_else(|| Error::leaderless(what.clone()))?;
        let producers = self.producers_at(leader, &name, index).await?;
        let open = producers.iter().find(|it| offset >= 0 && it.current_txn_start_offset == offset);
        let open = open.ok_or_else(|| {
            Error::Missing(Resource::Other(format!("open transaction at offset {offset} of {what}")))
        })?;
        let marker = WritableTxnMarker::default()
            .with_producer_id(open.producer_id)
            .with_producer_epoch(open.producer_epoch.try_into().unwrap_or(-1))
            .with_coordinator_epoch(open.coordinator_epoch.max(0))
            .with_topics(vec![
                WritableTxnMarkerTopic::default().with_name(name).with_partition_indexes(vec![index]),
            ])
            .with_unknown_tagged_field(ONLY_HANGING_TAG, Bytes::new());
        let response =
            self.ask(leader, &WriteTxnMarkersRequest::default().with_markers(vec![marker]), 1).await?;
        let mut results = response.markers.iter().flat_map(|it| &it.topics).flat_map(|it| &it.partitions);
        let code = results.next().map_or(ResponseError::UnknownServerError.code(), |it| it.error_code);
        let is_current = code == ResponseError::InvalidTxnState.code();
        Error::check(code, is_current.then_some("the transaction is not known to be hanging"), || what)
    }

    async fn producers_at(&self, leader: i32, topic: &TopicName, index: i32) -> Result<Vec<ProducerState>> {
        let topics =
            vec![TopicRequest::default().with_name(topic.clone()).with_partition_indexes(vec![index])];
        let response =
            self.ask(leader, &DescribeProducersRequest::default().with_topics(topics), i16::MAX).await?;
        let found = response.topics.into_iter().flat_map(|it| it.partitions).next().unwrap_or_default();
        Error::check(found.error_code, found.error_message.as_deref(), || {
            Resource::Topic(topic.0.to_string())
        })?;
        Ok(found.active_producers)
    }

    async fn transactions_at(&self, coordinator: i32, ids: Vec<TransactionalId>) -> Result<Vec<Transaction>> {
        let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
        let mut states = self.ask(coordinator, &request, i16::MAX).await?.transaction_states;
        // Skip transactions that ended after they were listed.
        states.retain(|state| {
            state.error_code == 0 && OPEN_TRANSACTION_STATES.contains(&state.transaction_state.as_str())
        });
        let transactions = states.into_iter().map(|state| Transaction {
            transactional_id: state.transactional_id.to_string(),
            state: state.transaction_state.to_string(),
            producer_id: state.producer_id.0,
            start: Some(state.transaction_start_time_ms).filter(|start| *start >= 0),
            timeout: state.transaction_timeout_ms,
            partitions: state.topics.into_iter().map(|it| (it.topic.to_string(), it.partitions)).collect(),
        });
        Ok(transactions.collect())
    }
}
