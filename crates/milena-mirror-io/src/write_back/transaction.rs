//! Skips offsets in the source cluster by writing aborted transactions there. After a cutover, new records
//! can be copied back to the source, and they must get the same offsets as in this cluster. Aborting a
//! transaction is the only way for a client to use up an offset without consumers seeing a record.

use std::time::Duration;

use kafka_protocol::{
    ResponseError,
    messages::{
        AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, ProducerId,
        TransactionalId, add_partitions_to_txn_request::AddPartitionsToTxnTopic,
    },
};
use milena_admin::{Cluster, Result};
use milena_mirror::write_back::{Outgoing, Producer};
use tokio::time::sleep;

use super::link::{PRODUCE_VERSION, check_topic_ids, offset_in, produce_request};
use crate::topics::{
    logs::PartitionLeader,
    requests::{check, only, text, topic_name},
};

/// The API version used for transaction requests and FindCoordinator. In later versions, the producer epoch
/// can change with each transaction, and FindCoordinator takes a list of keys.
pub(crate) const CLASSIC_VERSION: i16 = 3;
const TRANSACTION_KEY: i8 = 1;
const TRANSACTION_TIMEOUT_MS: i32 = 60_000;
/// Maximum number of attempts of a request while the coordinator is still ending the previous transaction.
/// `BUSY_PAUSE` is the delay between attempts.
const BUSY_ATTEMPTS: usize = 200;
const BUSY_PAUSE: Duration = Duration::from_millis(2);

/// The transactional producer that writes aborted transactions to one partition of the source, to fill
/// offsets.
pub(crate) struct Aborter {
    id: TransactionalId,
    coordinator: i32,
    producer: Producer,
}

/// Returns whether a request should be retried because of `CONCURRENT_TRANSACTIONS`. If so, it pauses first.
pub(crate) async fn is_busy(code: i16, attempts: &mut usize) -> bool {
    *attempts += 1;
    let is_busy = code == ResponseError::ConcurrentTransactions.code() && *attempts < BUSY_ATTEMPTS;
    if is_busy {
        sleep(BUSY_PAUSE).await;
    }
    is_busy
}

/// Returns the source's broker that coordinates a transactional id.
pub(crate) async fn find_coordinator(source: &Cluster, id: &str) -> Result<i32> {
    let request = FindCoordinatorRequest::default().with_key(text(id)).with_key_type(TRANSACTION_KEY);
    let found = source.ask_any(&request, CLASSIC_VERSION).await?;
    check(found.error_code, None, &format!("transactional id {id}")).map(|()| found.node_id.0)
}

impl Aborter {
    /// Initializes the producer at the source. The transactional id is derived from the partition, so this
    /// fences the brokers that led the local partition before. If one of them left a transaction open, the
    /// source aborts it, and the abort marker advances the source's end offset.
    pub(crate) async fn begin(source: &Cluster, mirror: &str, place: PartitionLeader<'_>) -> Result<Aborter> {
        let name = format!("milena-mirror.{mirror}.{}.{}", place.topic, place.index);
        let what = format!("transactional id {name}");
        let coordinator = find_coordinator(source, &name).await?;
        let (id, mut attempts) = (TransactionalId(text(&name)), 0);
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(id.clone()))
            .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS);
        loop {
            let response = source.ask(coordinator, &request, CLASSIC_VERSION).await?;
            if !is_busy(response.error_code, &mut attempts).await {
                check(response.error_code, None, &what)?;
                let producer =
                    Producer { id: response.producer_id.0, epoch: response.producer_epoch, sequence: 0 };
                return Ok(Aborter { id, coordinator, producer });
            }
        }
    }

    /// Begins a transaction in the partition.
    pub(crate) async fn add_partition(&self, source: &Cluster, place: PartitionLeader<'_>) -> Result<()> {
        check_topic_ids(&source.broker(place.leader).await?, [(place.topic, place.topic_id)].into()).await?;
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(topic_name(place.topic))
            .with_partitions(vec![place.index]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id.clone())
            .with_v3_and_below_producer_id(ProducerId(self.producer.id))
            .with_v3_and_below_producer_epoch(self.producer.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let mut attempts = 0;
        loop {
            let response = source.ask(self.coordinator, &request, CLASSIC_VERSION).await?;
            let code = only(only(response.results_by_topic_v3_and_below)?.results_by_partition)?
                .partition_error_code;
            if !is_busy(code, &mut attempts).await {
                return check(code, None, &self.id);
            }
        }
    }

    /// Writes a batch in the transaction, and returns its offset.
    pub(crate) async fn produce(
        &mut self,
        source: &Cluster,
        place: PartitionLeader<'_>,
        batch: Outgoing,
    ) -> Result<i64> {
        let batch = batch.in_transaction_of(self.producer);
        let request = produce_request([(place, &batch.to_bytes())].into_iter());
        let request = request.with_transactional_id(Some(self.id.clone()));
        self.producer = batch.next_producer();
        offset_in(&source.ask(place.leader, &request, PRODUCE_VERSION).await?, place)
    }

    /// Aborts the transaction. The source writes the marker shortly after it responds.
    pub(crate) async fn abort(&self, source: &Cluster) -> Result<()> {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(ProducerId(self.producer.id))
            .with_producer_epoch(self.producer.epoch)
            .with_committed(false);
        check(source.ask(self.coordinator, &request, CLASSIC_VERSION).await?.error_code, None, &self.id)
    }
}
