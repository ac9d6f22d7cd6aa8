//! Tests of requests that reach a broker just before it becomes coordinator or leader, because another broker
//! learned of the change first and redirected the client.

use std::{pin::pin, sync::Arc};

use bytes::{Bytes, BytesMut};
use futures::FutureExt as _;
use kafka_protocol::{
    messages::{
        GroupId, ProduceRequest, RequestHeader, TopicName, TransactionalId, TxnOffsetCommitRequest,
        produce_request::{PartitionProduceData, TopicProduceData},
        txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic},
    },
    protocol::{Encodable, Request, StrBytes},
};
use milena_control::cluster::{ClusterImage, Topic};
use milena_coordinators::groups::partition_for;
use milena_coordinators_io::{
    OFFSETS_TOPIC,
    testing::{install, led_in, partition, start},
};
use milena_net::Peer;
use milena_node::auth::Requester;
use milena_records::BatchBuilder;
use milena_replicas::{
    Hosted, HostedTopic, Partition, View,
    testing::{PRODUCER, leads},
};
use uuid::Uuid;

use crate::{api, broker::Broker, testing};

const GROUP: &str = "g";

/// Sets the broker's metadata and hosted replicas to these topics. Each tuple holds a topic's name, its
/// partition count, and the replica of partition 0 if this broker hosts it.
fn show(broker: &Broker, topics: &[(&str, usize, Option<&Arc<Partition>>)]) {
    let (mut image, mut hosted) = (ClusterImage::default(), Hosted::default());
    for (id, (name, partitions, here)) in (1..).map(Uuid::from_u128).zip(topics) {
        image.put_topic(Arc::new(Topic {
            id,
            name: (*name).into(),
            config: Default::default(),
            replicas: None,
            partitions: vec![Some(led_in(1)); *partitions],
            mirror: None,
            origin: None,
            remote: Default::default(),
            moves: Default::default(),
        }));
        let open = here.iter().map(|one| (0, Arc::clone(one))).collect();
        hosted.put(id, Arc::new(HostedTopic { open, ..HostedTopic::default() }));
    }
    broker.peers.set_view(View { image: Arc::new(image), hosted });
}

fn frame<R: Request + Encodable>(version: i16, request: &R) -> Bytes {
    let header = RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
    let mut frame = BytesMut::new();
    header.encode(&mut frame, R::header_version(version)).unwrap();
    request.encode(&mut frame, version).unwrap();
    frame.freeze()
}

fn client() -> Arc<Requester> {
    let address = ([127, 0, 0, 1], 9092).into();
    Requester::new(Arc::new(Peer::new(address, address)))
}

#[tokio::test]
async fn a_group_is_not_given_to_partition_0_while_the_topic_is_unknown() {
    let (dir, folder) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (broker, first) = (testing::broker(folder.path()), partition(&dir));
    let (groups, shard) = (&broker.coordinators.groups, start(&first).await);
    assert_ne!(partition_for(GROUP, 50), 0);
    let mut pending = pin!(groups.with(GROUP, |_, _, _| ()));
    let at_once = pending.as_mut().now_or_never();
    show(&broker, &[(OFFSETS_TOPIC, 50, Some(&first))]);
    install(&broker.coordinators, shard);
    let response = match at_once {
        Some(response) => response,
        None => pending.await,
    };
    assert!(response.is_err(), "the group must not be served by the wrong partition of __consumer_offsets");
}

/// Returns a TxnOffsetCommit v5 request. In that version, the broker itself adds the group's partition of
/// `__consumer_offsets` to the transaction.
fn offsets_of_a_transaction() -> Bytes {
    let text = StrBytes::from_static_str;
    let topic = TxnOffsetCommitRequestTopic::default()
        .with_name(TopicName(text("t")))
        .with_partitions(vec![TxnOffsetCommitRequestPartition::default()]);
    let request = TxnOffsetCommitRequest::default()
        .with_transactional_id(TransactionalId(text("x")))
        .with_group_id(GroupId(text(GROUP)))
        .with_producer_id(PRODUCER.id.into())
        .with_producer_epoch(PRODUCER.epoch)
        .with_generation_id(-1)
        .with_topics(vec![topic]);
    frame(5, &request)
}

/// A TxnOffsetCommit arrives just before the broker becomes the group's coordinator. The offsets must not be
/// written, because no transaction coordinator runs that could add the offsets partition to the transaction.
#[tokio::test(start_paused = true)]
async fn new_coordinator_rejects_unverified_transactional_offsets() {
    let (dir, folder) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (broker, only) = (testing::broker(folder.path()), partition(&dir));
    let shard = start(&only).await;
    show(&broker, &[(OFFSETS_TOPIC, 1, None), ("t", 1, None)]);
    let mut pending = api::answer(&broker, &client(), offsets_of_a_transaction());
    assert!(pending.as_mut().now_or_never().is_none(), "the request must wait for the coordinator");
    show(&broker, &[(OFFSETS_TOPIC, 1, Some(&only)), ("t", 1, None)]);
    install(&broker.coordinators, shard);
    pending.await.unwrap();
    assert_eq!(only.reader().log_end_offset(), 0);
}

/// A transactional Produce request for the topics `a` and `b` arrives just before the broker becomes the
/// leader of `b`. Only `a` is verified with the transaction coordinator, so the records for `b` must be
/// rejected.
#[tokio::test(start_paused = true)]
async fn new_leader_rejects_unverified_transactional_records() {
    let folder = tempfile::tempdir().unwrap();
    let (broker, a, b) = (testing::broker(folder.path()), Arc::new(leads(4)), Arc::new(leads(4)));
    let mut batch = BatchBuilder::new(0).producer(PRODUCER.id, PRODUCER.epoch, 0).transactional();
    batch.append(0, None, Some(b"one"), &[]).unwrap();
    let data = PartitionProduceData::default().with_records(Some(batch.build().unwrap()));
    let topic = |name| {
        let name = TopicName(StrBytes::from_static_str(name));
        TopicProduceData::default().with_name(name).with_partition_data(vec![data.clone()])
    };
    let request = ProduceRequest::default()
        .with_transactional_id(Some(TransactionalId(StrBytes::from_static_str("x"))))
        .with_acks(1)
        .with_topic_data(vec![topic("a"), topic("b")]);
    let end = b.reader().log_end_offset();
    show(&broker, &[("a", 1, Some(&a)), ("b", 1, None)]);
    let begun = api::begin_produce(&broker.node, &client(), frame(12, &request), Default::default());
    show(&broker, &[("a", 1, Some(&a)), ("b", 1, Some(&b))]);
    begun.unwrap().dispatch(&broker, &mut None).await;
    assert_eq!(b.reader().log_end_offset(), end);
}
