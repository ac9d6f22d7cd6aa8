//! Consumers that read from followers (KIP-392).

use milena_test_support::wire::{
    Client, Process, TEST_TIMEOUT_MS, batch, name, produce, three::PATIENT, until, wait_for,
};

use kafka_protocol::messages::{FetchRequest, fetch_request::*};
use uuid::Uuid;

const RACK_AWARE: &str = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// Fetches partition 0 from one broker. Returns the error code, high watermark, and byte count.
fn fetch_at(port: u16, version: i16, topic: Uuid, wait_ms: i32, offset: i64) -> (i16, i64, usize) {
    let requested = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
    let topic = match version {
        13.. => FetchTopic::default().with_topic_id(topic),
        _ => FetchTopic::default().with_topic(name("copied")),
    };
    let request = FetchRequest::default()
        .with_max_bytes(1 << 20)
        .with_min_bytes(1)
        .with_max_wait_ms(wait_ms)
        .with_session_epoch(-1)
        .with_topics(vec![topic.with_partitions(vec![requested])]);
    let mut client = Client::connect(port).unwrap();
    let data = client.ask(version, &request).responses.remove(0).partitions.remove(0);
    (data.error_code, data.high_watermark, data.records.map_or(0, |records| records.len()))
}

/// `replica.selector.class` only decides to which replica a leader redirects consumers. It does not decide
/// whether a follower accepts their fetches.
#[test]
fn followers_serve_consumers_with_and_without_a_selector() {
    use kafka_protocol::messages::{CreateTopicsRequest, create_topics_request::CreatableTopic};
    let not_leader = kafka_protocol::ResponseError::NotLeaderOrFollower.code();
    for args in [&["--config", RACK_AWARE][..], &[]] {
        let broker = Process::start_several(3, &[&PATIENT, args].concat());
        let requested = CreatableTopic::default().with_name(name("copied")).with_num_partitions(1);
        let request = CreateTopicsRequest::default()
            .with_topics(vec![requested.with_replication_factor(3)])
            .with_timeout_ms(TEST_TIMEOUT_MS);
        let response = broker.connect().ask(7, &request);
        assert_eq!(response.topics[0].error_code, 0);
        let topic = response.topics[0].topic_id;
        let leader = leader_of(&broker);
        let port = |broker_id: i32| broker.port + u16::try_from(broker_id).unwrap();
        produce(&mut Client::connect(port(leader)).unwrap(), topic, 0, batch(1_000));
        for follower in (0..3).filter(|id| *id != leader) {
            let unknown = kafka_protocol::ResponseError::UnknownTopicOrPartition.code();
            let code = wait_for("the follower knows the topic", || {
                let code = fetch_at(port(follower), 10, topic, 10, 0).0;
                if code == unknown { Err(code) } else { Ok(code) }
            });
            assert_eq!(code, not_leader, "clients that predate KIP-392 are rejected");
            until("the follower learns the high watermark", || {
                let (code, high_watermark, bytes) = fetch_at(port(follower), 16, topic, 500, 0);
                assert_eq!(code, 0);
                assert!(high_watermark < 1 || bytes > 1_000);
                high_watermark == 1
            });
        }
    }
}

fn leader_of(broker: &Process) -> i32 {
    use kafka_protocol::messages::{MetadataRequest, metadata_request::MetadataRequestTopic};
    wait_for("a leader", || {
        let requested = MetadataRequestTopic::default().with_name(Some(name("copied")));
        let response =
            broker.connect().ask(12, &MetadataRequest::default().with_topics(Some(vec![requested])));
        let partition = response.topics.first().and_then(|topic| topic.partitions.first());
        partition.map(|partition| partition.leader_id.0).filter(|leader| *leader >= 0).ok_or("none")
    })
}
