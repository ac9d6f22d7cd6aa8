//! Three brokers in one process stop and restart without losing or duplicating acknowledged records.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI32, Ordering},
    },
    thread,
};

use milena_test_support::wire::{
    Client, TEST_TIMEOUT_MS,
    three::{Three, Writer, name, read, read_from},
    until, wait_for,
};

use kafka_protocol::{
    messages::{metadata_response::MetadataResponsePartition, produce_request::*, *},
    protocol::StrBytes,
};
use milena_records::BatchBuilder;

fn all_in_sync(partition: &MetadataResponsePartition) -> bool {
    partition.isr_nodes.len() == 3
}

#[test]
fn failover_neither_loses_nor_duplicates_records() {
    let three = Arc::new(Three::start());
    three.create(3);
    let stop = Arc::new(AtomicBool::new(false));
    let written: Arc<[AtomicI32; 3]> = Arc::default();
    let writers: Vec<_> = (0..3)
        .map(|partition| {
            let (three, stop, written) = (three.clone(), stop.clone(), written.clone());
            thread::spawn(move || {
                let mut writer = Writer { id: 1_000 + i64::from(partition), partition, sequence: 0 };
                while !stop.load(Ordering::Relaxed) {
                    writer.write(&three);
                    written[usize::try_from(partition).unwrap()].store(writer.sequence, Ordering::Relaxed);
                }
                writer.sequence
            })
        })
        .collect();
    // Each broker leads one partition. Stop and restart each in turn.
    for broker in ["0", "1", "2"] {
        let id: i32 = broker.parse().unwrap();
        three.until("all replicas are in sync", all_in_sync);
        three.done(&["stop", broker]);
        three.until("other brokers lead", |partition| {
            partition.leader_id.0 != id && partition.leader_id.0 >= 0
        });
        three.until("the broker is out of the ISR", |partition| !partition.isr_nodes.contains(&BrokerId(id)));
        let before: Vec<i32> = written.iter().map(|count| count.load(Ordering::Relaxed)).collect();
        until("records are written while one broker is down", || {
            written.iter().zip(&before).all(|(now, before)| now.load(Ordering::Relaxed) >= before + 3)
        });
        three.done(&["start", broker]);
    }
    three.until("all replicas are in sync again", all_in_sync);
    stop.store(true, Ordering::Relaxed);
    for (partition, writer) in (0..).zip(writers) {
        let count = writer.join().unwrap();
        assert!(count > 9, "{count}");
        let expected: Vec<String> = (0..count).map(|number| format!("{partition}-{number}")).collect();
        assert_eq!(read(&three, partition), expected);
    }
    // Make each replica the leader in turn to check that all have the same records.
    let values: BTreeMap<i32, Vec<String>> =
        (0..3).map(|partition| (partition, read(&three, partition))).collect();
    for gone in ["0", "1"] {
        three.done(&["stop", gone]);
        three.until("other brokers lead", |partition| partition.leader_id.0 >= 0);
        for (partition, values) in &values {
            assert_eq!(&read(&three, *partition), values);
        }
        if gone == "0" {
            three.done(&["start", gone]);
            three.until("all replicas are in sync", all_in_sync);
        }
    }
}

/// A stopping broker responds with NOT_LEADER_OR_FOLLOWER for `REDIRECT_PERIOD` (in `run.rs`) before it
/// closes its connections. A client that only sees a closed connection finds the new leader much later;
/// librdkafka takes seconds.
#[test]
fn stopping_broker_redirects_its_clients() {
    // NOT_LEADER_OR_FOLLOWER
    const MOVED: i16 = 6;
    let three = Three::start();
    three.create(1);
    three.until("all replicas are in sync", all_in_sync);
    let mut writer = Writer { id: 1, partition: 0, sequence: 0 };
    writer.write(&three);
    let leader = three.leader(0);
    let mut client = three.connect(leader).unwrap();
    thread::scope(|scope| {
        scope.spawn(|| three.done(&["stop", &leader.to_string()]));
        // The broker eventually closes the connection.
        while let Some(code) = writer.attempt(&mut client) {
            assert!([0, MOVED].contains(&code), "{code}");
            writer.sequence += i32::from(code == 0);
        }
    });
    writer.write(&three);
}

#[test]
fn min_isr_is_enforced_and_the_last_broker_cannot_be_stopped() {
    let three = Three::start();
    three.create(1);
    three.until("all replicas are in sync", all_in_sync);
    let mut writer = Writer { id: 1, partition: 0, sequence: 0 };
    writer.write(&three);
    three.done(&["stop", "1"]);
    three.done(&["stop", "2"]);
    three.until("one replica is left in the ISR", |partition| partition.isr_nodes.len() == 1);
    let mut client = three.connect(0).unwrap();
    // NOT_ENOUGH_REPLICAS
    assert_eq!(writer.attempt(&mut client), Some(19));
    let refused = three.order(&["stop", "0"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("the last running broker"));
    assert!(!three.order(&["start", "0"]).status.success());
    three.done(&["start", "2"]);
    writer.write(&three);
    assert_eq!(read(&three, 0), ["0-0", "0-1"]);
}

#[test]
fn replicated_records_survive_killing_all_brokers() {
    let mut three = Three::start();
    three.create(2);
    three.until("all replicas are in sync", all_in_sync);
    let mut writers = [0, 1].map(|partition| Writer { id: 7, partition, sequence: 0 });
    for _ in 0..20 {
        writers.iter_mut().for_each(|writer| writer.write(&three));
    }
    three.process.kill_and_restart();
    three.until("all replicas are in sync", all_in_sync);
    writers.iter_mut().for_each(|writer| writer.write(&three));
    for partition in 0..2 {
        let expected: Vec<String> = (0..21).map(|number| format!("{partition}-{number}")).collect();
        assert_eq!(read(&three, partition), expected);
    }
}

/// Sends DeleteRecords and returns the error code and low watermark.
fn delete(client: &mut Client, offset: i64) -> (i16, i64) {
    use delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
    let partition = DeleteRecordsPartition::default().with_partition_index(0).with_offset(offset);
    let topic = DeleteRecordsTopic::default().with_name(name()).with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default().with_timeout_ms(TEST_TIMEOUT_MS).with_topics(vec![topic]);
    let deleted = client.ask(2, &request).topics.remove(0).partitions.remove(0);
    (deleted.error_code, deleted.low_watermark)
}

#[test]
fn deleted_records_do_not_come_back_with_another_leader() {
    let three = Three::start();
    three.create(1);
    three.until("all replicas are in sync", all_in_sync);
    let mut writer = Writer { id: 1, partition: 0, sequence: 0 };
    (0..10).for_each(|_| writer.write(&three));
    // Nothing is produced after DeleteRecords, so followers must learn the new log start offset without new
    // records.
    for (leader, offset) in [("0", 4), ("1", -1)] {
        assert_eq!(three.leader(0).to_string(), leader);
        let start = if offset < 0 { 10 } else { offset };
        let mut all: Vec<Client> = (0..3).map(|broker| three.connect(broker).unwrap()).collect();
        assert_eq!(delete(&mut three.connect(three.leader(0)).unwrap(), offset), (0, start));
        // Every replica that could become leader already has the new log start offset.
        assert!(all.iter_mut().all(|client| earliest_at(client, ANY_REPLICA) == start));
        three.done(&["stop", leader]);
        three.until("another leads", |partition| {
            ![-1, leader.parse().unwrap()].contains(&partition.leader_id.0)
        });
        assert_eq!(earliest_at(&mut three.connect(three.leader(0)).unwrap(), -1), start);
        // Restart the old leader and wait until it rejoins the ISR. The next iteration expects the new log
        // start offset on every replica, but DeleteRecords would not wait for a stopped broker.
        three.done(&["start", leader]);
        three.until("all replicas are in sync", all_in_sync);
    }
}

/// The debugging replica ID, for which followers also respond.
const ANY_REPLICA: i32 = -2;

/// Returns the log start offset of partition 0 on this broker.
fn earliest_at(client: &mut Client, replica_id: i32) -> i64 {
    use list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
    let partition = ListOffsetsPartition::default().with_partition_index(0).with_timestamp(-2);
    let topic = ListOffsetsTopic::default().with_name(name()).with_partitions(vec![partition]);
    let request =
        ListOffsetsRequest::default().with_replica_id(BrokerId(replica_id)).with_topics(vec![topic]);
    let mut response = client.ask(5, &request);
    let partition = response.topics.remove(0).partitions.remove(0);
    assert_eq!(partition.error_code, 0);
    partition.offset
}

/// A new leader must flush its unflushed records, or requests would wait for them forever.
#[test]
fn failover_works_with_flush_on_every_record() {
    let mut three = Three::start_with(&["--config", "log.flush.interval.messages=1"]);
    three.create(1);
    three.until("all replicas are in sync", all_in_sync);
    let mut writer = Writer { id: 7, partition: 0, sequence: 0 };
    for broker in 0..3 {
        three.done(&["stop", &broker.to_string()]);
        writer.write(&three);
        three.done(&["start", &broker.to_string()]);
        three.until("all replicas are in sync", all_in_sync);
        writer.write(&three);
    }
    three.process.kill_and_restart();
    three.until("all replicas are in sync", all_in_sync);
    let expected: Vec<String> = (0..6).map(|number| format!("0-{number}")).collect();
    assert_eq!(read(&three, 0), expected);
    writer.write(&three);
}

#[test]
fn wiped_replica_joins_the_isr_only_after_catching_up() {
    let three = Three::start();
    three.create(1);
    three.until("all replicas are in sync", all_in_sync);
    let mut writer = Writer { id: 1, partition: 0, sequence: 0 };
    let mut client = three.connect(three.leader(0)).unwrap();
    // One batch of 10 records. The log start offset will fall inside it.
    let mut builder = BatchBuilder::new(0);
    for number in 0..10 {
        builder.append(1_000, None, Some(format!("first-{number}").as_bytes()), &[]).unwrap();
    }
    let data = PartitionProduceData::default().with_records(Some(builder.build().unwrap()));
    let topic = TopicProduceData::default().with_name(name()).with_partition_data(vec![data]);
    let request =
        ProduceRequest::default().with_acks(-1).with_timeout_ms(TEST_TIMEOUT_MS).with_topic_data(vec![topic]);
    assert_eq!(client.ask(9, &request).responses[0].partition_responses[0].error_code, 0);
    writer.write(&three);
    assert_eq!(delete(&mut client, 5), (0, 5));

    three.done(&["stop", "2"]);
    std::fs::remove_dir_all(three.process.data.path().join("broker.2")).unwrap();
    three.done(&["start", "2"]);
    three.until("all replicas are in sync", all_in_sync);
    three.done(&["stop", "0"]);
    writer.write(&three);
    three.done(&["start", "0"]);
    three.until("all replicas are in sync", all_in_sync);
    three.done(&["stop", "1"]);
    three.done(&["stop", "0"]);
    three.until("broker 2 leads", |partition| partition.leader_id.0 == 2);
    let values = read_from(&three, 0, 5);
    let first: Vec<String> = (5..10).map(|number| format!("first-{number}")).collect();
    assert_eq!(values.iter().filter(|value| first.contains(value)).count(), 5, "{values:?}");
    assert_eq!(values[values.len() - 2..], ["0-0", "0-1"]);
}

/// Returns a group's committed offset for partition 0, or `None` if its coordinator is not ready.
fn committed(three: &Three, group: &str) -> Option<i64> {
    let mut client = three.connect(coordinator(three, group)?)?;
    let topic = offset_fetch_request::OffsetFetchRequestTopic::default()
        .with_name(name())
        .with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(StrBytes::from_string(group.to_owned())))
        .with_topics(Some(vec![topic]));
    let response = client.ask(5, &request);
    let partition = response.topics.first()?.partitions.first()?;
    (response.error_code == 0 && partition.error_code == 0).then_some(partition.committed_offset)
}

fn coordinator(three: &Three, group: &str) -> Option<i32> {
    let request = FindCoordinatorRequest::default().with_key(StrBytes::from_string(group.to_owned()));
    let response = three.any().ask(2, &request);
    (response.error_code == 0).then_some(response.node_id.0)
}

#[test]
fn committed_offsets_follow_the_leader_of_their_partition() {
    let three = Three::start();
    three.create(1);
    let commit = |group: &str, offset: i64| -> Option<i16> {
        let mut client = three.connect(coordinator(&three, group)?)?;
        let partition = offset_commit_request::OffsetCommitRequestPartition::default()
            .with_partition_index(0)
            .with_committed_offset(offset);
        let topic = offset_commit_request::OffsetCommitRequestTopic::default()
            .with_name(name())
            .with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(StrBytes::from_string(group.to_owned())))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        Some(client.ask(7, &request).topics[0].partitions[0].error_code)
    };
    let offsets = TopicName(StrBytes::from_static_str("__consumer_offsets"));
    // Use enough groups that every broker coordinates one.
    let groups: Vec<String> = (0..9).map(|number| format!("group-{number}")).collect();
    for (offset, group) in (0..).zip(&groups) {
        until("an offset is committed", || commit(group, offset) == Some(0));
    }
    for broker in ["0", "1", "2"] {
        three.done(&["stop", broker]);
        for (offset, group) in (0..).zip(&groups) {
            wait_for(&format!("without broker {broker} another knows the offset of {group}"), || {
                match committed(&three, group) {
                    found if found == Some(offset) => Ok(()),
                    found => Err((found, coordinator(&three, group))),
                }
            });
        }
        three.done(&["start", broker]);
        // Wait before stopping the next broker.
        three.until_of(&offsets, "all replicas are in sync", all_in_sync);
    }
}
