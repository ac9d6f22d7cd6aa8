//! Share consumers skip offsets that have no record to deliver, such as the gaps that compaction leaves.

use std::time::{SystemTime, UNIX_EPOCH};

use kafka_protocol::protocol::StrBytes;
use milena_protocol::messages::{
    ShareFetchRequest, ShareGroupHeartbeatRequest,
    share_fetch_request::{FetchPartition, FetchTopic},
};
use milena_records::{BatchBuilder, Batches};
use milena_test_support::wire::{Client, Process, create, produce, until, wait_for};
use uuid::Uuid;

use crate::{
    alter_configs::{SET, done},
    transactions::client::{Cluster, Producer, fetch, until_committed},
};

/// Name of the topic and of the share group.
const NAME: &str = "jobs";
const TOPIC_RESOURCE: i8 = 2;
const GROUP_RESOURCE: i8 = 32;
const GROUP_COORDINATOR: i8 = 0;

fn start() -> (Process, Uuid) {
    let configs = [
        "log.cleaner.backoff.ms=100",
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
        "share.coordinator.state.topic.num.partitions=1",
    ];
    let process = Process::start(configs.map(|config| ["--config", config]).as_flattened());
    let topic_id = create(&mut process.connect(), NAME, 1);
    (process, topic_id)
}

/// Joins the share group, and fetches from the start of the log until at least `count` offsets are acquired.
/// Returns those offsets.
fn acquire(process: &Process, topic_id: Uuid, max_records: i32, count: usize) -> Vec<i64> {
    let limits = ShareFetchRequest { max_wait_ms: 100, max_records, ..Default::default() };
    acquire_with(process, topic_id, limits, count)
}

fn acquire_with(process: &Process, topic_id: Uuid, limits: ShareFetchRequest, count: usize) -> Vec<i64> {
    let (group_id, member_id) = (StrBytes::from_static_str(NAME), StrBytes::from_static_str("member"));
    let mut client = Cluster(process).coordinator(GROUP_COORDINATOR, NAME);
    done(&mut client, GROUP_RESOURCE, NAME, &[("share.auto.offset.reset", SET, "earliest")]);
    let mut heartbeat = ShareGroupHeartbeatRequest {
        group_id: group_id.clone(),
        member_id: member_id.clone(),
        subscribed_topic_names: Some(vec![group_id.clone()]),
        ..Default::default()
    };
    until("the partition is assigned", || {
        let response = client.ask(1, &heartbeat);
        heartbeat.member_epoch = response.member_epoch;
        response.assignment.is_some_and(|assignment| !assignment.topic_partitions.is_empty())
    });
    let mut request = ShareFetchRequest {
        group_id: Some(group_id),
        member_id: Some(member_id),
        batch_size: limits.max_records,
        topics: vec![FetchTopic { topic_id, partitions: vec![FetchPartition::default()] }],
        ..limits
    };
    let mut offsets = Vec::new();
    until("the records are acquired", || {
        let response = client.ask(2, &request);
        assert_eq!(response.error_code, 0);
        request.share_session_epoch += 1;
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        let ranges = partitions.flat_map(|partition| &partition.acquired_records);
        offsets.extend(ranges.flat_map(|range| range.first_offset..=range.last_offset));
        offsets.len() >= count
    });
    offsets
}

fn write(client: &mut Client, topic_id: Uuid, mut batch: BatchBuilder, keys: &[u8], value_bytes: usize) {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap();
    for key in keys {
        batch.append(now_ms, Some(&[*key]), Some(&vec![b'x'; value_bytes]), &[]).unwrap();
    }
    produce(client, topic_id, 0, batch.build().unwrap());
}

#[test]
fn share_fetch_skips_emptied_batches_and_compaction_gaps() {
    let (process, topic_id) = start();
    let mut client = process.connect();
    let configs = [("cleanup.policy", SET, "compact"), ("segment.bytes", SET, "1048576")];
    done(&mut client, TOPIC_RESOURCE, NAME, &configs);
    // Write three batches with the same keys. Compaction empties the first but keeps its header, because it
    // is an idempotent producer's last batch. It removes the second batch entirely.
    for batch in [BatchBuilder::new(0).producer(7, 0, 0), BatchBuilder::new(0), BatchBuilder::new(0)] {
        write(&mut client, topic_id, batch, b"0123456789", 1);
    }
    // Make the log roll its segment, because only sealed segments are compacted. The second write triggers
    // the roll.
    for key in [b"a", b"b"] {
        write(&mut client, topic_id, BatchBuilder::new(0), key, 600_000);
    }
    wait_for("the log is compacted", || {
        let records = fetch(NAME, 0, 0, &|| process.connect()).records.unwrap_or_default();
        let headers = Batches::new(&records).take(2).map(|batch| batch.unwrap().header);
        let batches: Vec<_> = headers.map(|header| (header.base_offset, header.record_count)).collect();
        if batches == [(20, 10), (30, 1)] { Ok(()) } else { Err(batches) }
    });
    // The first fetch's record limit ends inside the offset gap that compaction left.
    assert_eq!(acquire(&process, topic_id, 15, 12), (20..32).collect::<Vec<_>>());
}

#[test]
fn share_fetch_skips_transaction_markers() {
    let (process, topic_id) = start();
    let mut producer = Producer::begin(&process, "one");
    for value in ["a", "b", "c"] {
        producer.write(NAME, 0, value).unwrap();
        producer.end(true).unwrap();
    }
    until_committed(&Cluster(&process), NAME, 0, &["a", "b", "c"]);
    assert_eq!(acquire(&process, topic_id, 1, 3), [0, 2, 4]);
}

#[test]
fn share_fetch_that_is_limited_does_not_wait_for_min_bytes() {
    for (max_records, max_bytes, quota) in [(1, i32::MAX, 1e9), (100, 50_000, 1e9), (100, i32::MAX, 5_000.0)]
    {
        let (process, topic_id) = start();
        crate::quotas::limit(&mut process.connect(), &[("consumer_byte_rate", quota)]);
        for value_bytes in [10, 100_000] {
            write(&mut process.connect(), topic_id, BatchBuilder::new(0), b"k", value_bytes);
        }
        let (max_wait_ms, min_bytes) = (i32::MAX, 1 << 20);
        let limits =
            ShareFetchRequest { max_wait_ms, min_bytes, max_records, max_bytes, ..Default::default() };
        assert_eq!(acquire_with(&process, topic_id, limits, 1), [0]);
    }
}

#[test]
fn share_fetch_without_min_bytes_does_not_wait_for_records() {
    let (process, topic_id) = start();
    let limits =
        ShareFetchRequest { max_wait_ms: i32::MAX, min_bytes: 0, max_records: 1, ..Default::default() };
    assert!(acquire_with(&process, topic_id, limits, 0).is_empty());
}
