//! Anchors a transaction before it commits group offsets that only this cluster stores. Only the group's
//! coordinator sees the topics of those offsets, so it asks the transaction's coordinator for the anchor.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kafka_protocol::{
    ResponseError,
    messages::{
        AddPartitionsToTxnRequest,
        add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction},
    },
};
use milena_coordinators::transactions::{Add, Generation, Producer, Topics};
use milena_coordinators_io::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC, coordinator_of};
use milena_mirror::coordinators::Stage;
use milena_protocol::tags::ANCHOR_TAG;

use super::{CoordinatorKind, CoordinatorProxy, NotProxied, UNAVAILABLE, text};

/// Version of the AddPartitionsToTxn requests that brokers send to each other.
const ADD_PARTITIONS_VERSION: i16 = 5;
/// Time limit for the response of the transaction's coordinator, which asks the source first.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

impl CoordinatorProxy {
    /// Returns whether a source may end the transactions of this id. A failback waits until they end here.
    fn may_end_at_source(&self, id: &str) -> bool {
        self.stage_of(CoordinatorKind::Transaction, id).is_some_and(|(stage, _)| stage != Stage::Returning)
    }

    /// Calls [`Self::anchor_offsets`] on the transaction's coordinator. Fails with an error that is valid for
    /// TxnOffsetCommit.
    pub(super) fn request_anchor<'a>(
        &'a self,
        id: &'a str,
        producer: Producer,
        group_id: &'a str,
    ) -> BoxFuture<'a, Result<(), NotProxied>> {
        Box::pin(async move {
            if !self.may_end_at_source(id) {
                return Ok(());
            }
            let leader =
                coordinator_of(&self.node.view().image, TRANSACTIONS_TOPIC, id).ok_or(UNAVAILABLE)?;
            let anchored = if leader == self.node.id {
                self.anchor_offsets(id, producer).await
            } else {
                self.request_anchor_from(leader, id, producer, group_id).await
            };
            let fenced =
                [ResponseError::ProducerFenced, ResponseError::InvalidProducerEpoch].map(NotProxied::from);
            match anchored {
                Ok(()) | Err(NotProxied::Here) => Ok(()),
                Err(error) if fenced.contains(&error) => Err(ResponseError::InvalidProducerEpoch.into()),
                Err(_) => Err(UNAVAILABLE),
            }
        })
    }

    async fn request_anchor_from(
        &self,
        leader: i32,
        id: &str,
        producer: Producer,
        group_id: &str,
    ) -> Result<(), NotProxied> {
        let index = self.coordinators.groups.index(group_id).ok_or(UNAVAILABLE)?;
        let topic = AddPartitionsToTxnTopic::default().with_name(text(OFFSETS_TOPIC).into());
        let transaction = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(text(id).into())
            .with_producer_id(producer.id.into())
            .with_producer_epoch(producer.epoch)
            .with_verify_only(true)
            .with_topics(vec![topic.with_partitions(vec![index])])
            .with_unknown_tagged_field(ANCHOR_TAG, Bytes::new());
        let request = AddPartitionsToTxnRequest::default().with_transactions(vec![transaction]);
        let response =
            self.coordinators.peers().ask(leader, ADD_PARTITIONS_VERSION, &request, RESPONSE_TIMEOUT).await;
        let response = response.map_err(|_| UNAVAILABLE)?;
        let topic = response.results_by_transaction.first().and_then(|one| one.topic_results.first());
        let partition = topic.and_then(|topic| topic.results_by_partition.first()).ok_or(UNAVAILABLE)?;
        match partition.partition_error_code {
            0 => Ok(()),
            code => Err(NotProxied::Failed(code)),
        }
    }

    /// Anchors the producer's open transaction, if a source coordinates its id.
    ///
    /// # Errors
    /// Fails if this broker is not the transaction's coordinator, or if the source is unreachable or has ended
    /// the transaction.
    pub async fn anchor_offsets(&self, id: &str, producer: Producer) -> Result<(), NotProxied> {
        if !self.may_end_at_source(id) {
            return Ok(());
        }
        let link = self.route(CoordinatorKind::Transaction, id).await?;
        let request =
            Add { id: id.to_owned(), producer, partitions: Topics::new(), generation: Generation::First };
        link.check_same_transaction(&request).await?;
        link.anchor(&request, true).await
    }
}
