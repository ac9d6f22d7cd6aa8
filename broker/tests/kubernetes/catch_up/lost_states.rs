//! Tests partitions whose state is missing from the API server for a while.

use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, FetchRequest, InitProducerIdRequest, ProduceRequest,
    TransactionalId,
    add_partitions_to_txn_request::AddPartitionsToTxnTopic,
    fetch_request,
    produce_request::{PartitionProduceData, TopicProduceData},
};
use milena_records::BatchBuilder;
use milena_test_support::wire::until;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_without_state_is_unavailable_but_not_unknown() {
    const BROKER: i32 = 26;
    let Some(mut cluster) = Cluster::start(BROKER).await else { return };
    let offsets = cluster.create("__consumer_offsets", BROKER).await;
    wait_for_end(&cluster.lagging, "__consumer_offsets", 0).await;
    cluster.scene.make("orders", "demo", None).await;
    let id = cluster.scene.api::<KafkaTopic>().get("orders").await.unwrap().topic_id().unwrap();
    let state = cluster.states[&format!("{offsets}/0")].clone();
    cluster.states.insert(format!("{id}/1"), state);
    cluster.scene.write_states(cluster.states.clone()).await;

    assert_eq!(cluster.code("OffsetCommit", "orders", commit_offset).await, 0);
    let code = cluster.code("ListOffsets", "orders", |client, topic| end_offset(client, topic).0).await;
    assert_eq!(code, ResponseError::NotLeaderOrFollower.code());
}

/// A transaction over the topics `intact` and `lost`, with one record in `lost`.
struct OpenTransaction {
    cluster: Cluster,
    broker: i32,
    broker_epoch: i32,
    coordinator_topic: Uuid,
    lost: String,
    commit: EndTxnRequest,
}

impl OpenTransaction {
    /// Opens the transaction, and removes the state of `lost`.
    async fn start(broker: i32) -> Option<Self> {
        let mut cluster = Cluster::start(broker).await?;
        let coordinator_topic = cluster.create("__transaction_state", broker).await;
        cluster.create("intact", broker).await;
        let lost = format!("{}/0", cluster.create("lost", broker).await);
        wait_for_end(&cluster.lagging, "lost", 0).await;
        let commit = begin(&mut cluster.lagging.connect()).await;
        cluster.states.remove(&lost);
        cluster.scene.write_states(cluster.states.clone()).await;
        until("the topic is hidden", || metadata(&mut cluster.lagging.connect(), "lost") == UNKNOWN);
        Some(Self { cluster, broker, broker_epoch: 1, coordinator_topic, lost, commit })
    }

    async fn elect(&mut self, epoch: i32) {
        let (id, scene) = (self.broker, &self.cluster.scene);
        let lease = scene.registered_in(&format!("demo-{id}"), self.broker_epoch).await;
        let generation = &lease.annotations()[names::LOG_GENERATION];
        for state in self.cluster.states.values_mut() {
            *state = format!(
                "replicas={id} leader={id} leaderEpoch={epoch} partitionEpoch={epoch} isr={id}.{generation} elr="
            );
        }
        scene.write_states(self.cluster.states.clone()).await;
    }

    async fn restart(&mut self) {
        self.cluster.lagging.kill_and_restart();
        self.broker_epoch += 1;
        self.elect(2).await;
        wait_for_end(&self.cluster.lagging, "intact", 0).await;
    }

    async fn commit(&self) {
        let mut client = self.cluster.lagging.connect();
        until("the transaction is committed", || client.ask(3, &self.commit).error_code == 0);
        wait_for_end(&self.cluster.lagging, "intact", 1).await;
    }

    async fn restore_state(&mut self) {
        self.cluster.states.insert(self.lost.clone(), String::new());
        self.elect(3).await;
        until("the topic is served", || end_offset(&mut self.cluster.lagging.connect(), "lost").0 == 0);
    }

    /// Waits for a marker in `lost`.
    async fn is_aborted(&self) -> bool {
        let partition = fetch_request::FetchPartition::default().with_partition_max_bytes(1 << 20);
        let topic =
            fetch_request::FetchTopic::default().with_topic(name("lost")).with_partitions(vec![partition]);
        let request = FetchRequest::default().with_isolation_level(1).with_topics(vec![topic]);
        wait_for("a marker", async || {
            let read =
                self.cluster.lagging.connect().ask(11, &request).responses.remove(0).partitions.remove(0);
            let is_aborted = read.aborted_transactions.as_ref().is_some_and(|aborted| !aborted.is_empty());
            (read.last_stable_offset > 1).then_some(is_aborted).ok_or(read)
        })
        .await
    }
}

/// Writes the transaction, and returns the request that commits it.
async fn begin(client: &mut Client) -> EndTxnRequest {
    let id = TransactionalId("t".into());
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(id.clone()))
        .with_transaction_timeout_ms(900_000);
    let (producer, epoch) = wait_for("a producer ID", async || {
        let response = client.ask(1, &init);
        (response.error_code == 0).then_some((response.producer_id, response.producer_epoch)).ok_or(response)
    })
    .await;
    let topic = |topic| AddPartitionsToTxnTopic::default().with_name(name(topic)).with_partitions(vec![0]);
    let add = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(id.clone())
        .with_v3_and_below_producer_id(producer)
        .with_v3_and_below_producer_epoch(epoch)
        .with_v3_and_below_topics(vec![topic("intact"), topic("lost")]);
    let mut batch = BatchBuilder::new(0).producer(producer.0, epoch, 0).transactional();
    batch.append(milena_replicas::clock::now_ms(), None, Some(b"x"), &[]).unwrap();
    let data = PartitionProduceData::default().with_records(Some(batch.build().unwrap()));
    let produce = ProduceRequest::default()
        .with_transactional_id(Some(id.clone()))
        .with_acks(-1)
        .with_timeout_ms(60_000)
        .with_topic_data(vec![
            TopicProduceData::default().with_name(name("lost")).with_partition_data(vec![data]),
        ]);
    until("the record is written", || {
        client.ask(3, &add);
        client.ask(9, &produce).responses[0].partition_responses[0].error_code == 0
    });
    EndTxnRequest::default()
        .with_transactional_id(id)
        .with_producer_id(producer)
        .with_producer_epoch(epoch)
        .with_committed(true)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_marker_waits_for_the_partition() {
    let Some(mut transaction) = OpenTransaction::start(27).await else { return };
    transaction.commit().await;
    transaction.restore_state().await;
    assert!(!transaction.is_aborted().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_broker_leaves_the_transaction_to_its_coordinator() {
    let Some(mut transaction) = OpenTransaction::start(28).await else { return };
    transaction.restart().await;
    transaction.restore_state().await;
    transaction.commit().await;
    assert!(!transaction.is_aborted().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_broker_aborts_a_transaction_that_no_coordinator_knows() {
    let Some(mut transaction) = OpenTransaction::start(29).await else { return };
    let object = names::object_name("__transaction_state");
    transaction.cluster.delete(&object, transaction.coordinator_topic).await;
    transaction.cluster.create("__transaction_state", transaction.broker).await;
    transaction.restart().await;
    transaction.restore_state().await;
    assert!(transaction.is_aborted().await);
}
