//! The group and transaction coordinators' internal topics: their creation, and recovery from a corrupt
//! replica.

use std::fs;

use milena_test_support::wire::{
    Client, Process, TEST_TIMEOUT_MS, create, name, three::PATIENT, until, wait_for,
};

use kafka_protocol::{
    ResponseError,
    messages::{
        create_partitions_request::CreatePartitionsTopic, join_group_request::JoinGroupRequestProtocol,
        metadata_request::MetadataRequestTopic, metadata_response::MetadataResponsePartition,
        offset_commit_request::*, sync_group_request::SyncGroupRequestAssignment, *,
    },
    protocol::StrBytes,
};

const OFFSETS: &str = "__consumer_offsets";
const TRANSACTIONS: &str = "__transaction_state";
/// The FindCoordinator key type for a transactional ID.
const TRANSACTION: i8 = 1;

fn group() -> GroupId {
    GroupId(StrBytes::from_static_str("group"))
}

fn partitions(client: &mut Client, topic: &str) -> Vec<MetadataResponsePartition> {
    let topic = MetadataRequestTopic::default().with_name(Some(name(topic)));
    let request = MetadataRequest::default().with_topics(Some(vec![topic]));
    client.ask(7, &request).topics[0].partitions.clone()
}

/// Waits for the group's coordinator and returns its broker ID.
fn coordinator(process: &Process) -> i32 {
    wait_for("the group has a coordinator", || {
        let found = process.connect().ask(3, &FindCoordinatorRequest::default().with_key(group().0));
        if found.error_code == 0 { Ok(found.node_id.0) } else { Err(found.error_message) }
    })
}

fn connect(process: &Process, broker: i32) -> Client {
    Client::connect(process.port + u16::try_from(broker).unwrap()).unwrap()
}

fn commit(process: &Process, offset: i64) {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic =
        OffsetCommitRequestTopic::default().with_name(name("sample")).with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default().with_group_id(group()).with_topics(vec![topic]);
    until("the commit succeeds", || {
        connect(process, coordinator(process)).ask(8, &request).topics[0].partitions[0].error_code == 0
    });
}

#[test]
fn partition_count_cannot_change() {
    let broker = Process::start(&["--config", "offsets.topic.num.partitions=2"]);
    coordinator(&broker);
    let requested = CreatePartitionsTopic::default().with_name(name(OFFSETS)).with_count(4);
    let request =
        CreatePartitionsRequest::default().with_topics(vec![requested]).with_timeout_ms(TEST_TIMEOUT_MS);
    let mut client = broker.connect();
    let response = client.ask(3, &request).results[0].clone();
    assert_eq!(response.error_code, ResponseError::InvalidPartitions.code());
    assert!(response.error_message.unwrap().contains("cannot be changed"));
    assert_eq!(partitions(&mut client, OFFSETS).len(), 2);
}

#[test]
fn a_groups_record_may_be_larger_than_a_segment() {
    const SEGMENT: usize = 1 << 20;
    let mut broker = Process::start(&[
        "--config",
        &format!("offsets.topic.segment.bytes={SEGMENT}"),
        "--config",
        "group.initial.rebalance.delay.ms=0",
    ]);
    let protocol = JoinGroupRequestProtocol::default().with_name(StrBytes::from_static_str("range"));
    let join = JoinGroupRequest::default()
        .with_group_id(group())
        .with_session_timeout_ms(300_000)
        .with_rebalance_timeout_ms(300_000)
        .with_protocol_type(StrBytes::from_static_str("consumer"))
        .with_protocols(vec![protocol]);
    let joined = wait_for("it joins", || {
        let joined = connect(&broker, coordinator(&broker)).ask(3, &join);
        if joined.error_code == 0 { Ok(joined) } else { Err(joined.error_code) }
    });
    let assignment = SyncGroupRequestAssignment::default()
        .with_member_id(joined.member_id.clone())
        .with_assignment(vec![7; SEGMENT + 1].into());
    let sync = SyncGroupRequest::default()
        .with_group_id(group())
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id)
        .with_assignments(vec![assignment]);
    let synced = broker.connect().ask(2, &sync);
    assert_eq!((synced.error_code, synced.assignment.len()), (0, SEGMENT + 1));
    broker.kill_and_restart();
    let describe = DescribeGroupsRequest::default().with_groups(vec![group()]);
    let found = wait_for("the group is loaded", || {
        let found = broker.connect().ask(5, &describe).groups[0].clone();
        if found.error_code == 0 { Ok(found) } else { Err(found.error_code) }
    });
    assert_eq!((&*found.group_state, found.members[0].member_assignment.len()), ("Stable", SEGMENT + 1));
}

/// Corrupts the leader's log of a single-partition topic, restarts all three brokers, and returns the old
/// leader.
fn damage_leaders_copy(process: &mut Process, topic: &str) -> i32 {
    let before = partitions(&mut process.connect(), topic)[0].clone();
    assert_eq!(before.replica_nodes.len(), 3, "one replica per broker");
    until("all replicas are in sync", || partitions(&mut process.connect(), topic)[0].isr_nodes.len() == 3);
    let leader = before.leader_id.0;
    assert!(process.terminate(), "a clean shutdown is needed to skip log recovery");
    process.kill_change_restart(|data| {
        let dir = if leader == 0 { data.to_owned() } else { data.join(format!("broker.{leader}")) };
        let path = dir.join(format!("{topic}-0/00000000000000000000.log"));
        let mut log = fs::read(&path).unwrap();
        // Corrupt the first record's length, which follows the batch header.
        log[61] = 0x7f;
        fs::write(&path, log).unwrap();
    });
    leader
}

#[test]
fn groups_fail_over_from_a_corrupt_leader() {
    let args = [&PATIENT[..], &["--config", "offsets.topic.num.partitions=1"]].concat();
    let mut process = Process::start_several(3, &args);
    create(&mut process.connect(), "sample", 1);
    commit(&process, 5);
    let leader = damage_leaders_copy(&mut process, OFFSETS);
    let fetch = OffsetFetchRequest::default().with_group_id(group()).with_topics(None);
    let found = wait_for("the offset is there", || {
        let now = coordinator(&process);
        let response = connect(&process, now).ask(7, &fetch);
        let offset = response.topics.first().map(|topic| topic.partitions[0].committed_offset);
        if offset == Some(5) { Ok(now) } else { Err((now, response.error_code)) }
    });
    assert_ne!(found, leader, "another replica must take over");
    let listed = connect(&process, leader).ask(4, &ListGroupsRequest::default());
    assert_eq!(listed.error_code, 0, "ListGroups skips unreadable partitions");
}

#[test]
fn transactions_fail_over_from_a_corrupt_leader() {
    let args = [&PATIENT[..], &["--config", "transaction.state.log.num.partitions=1"]].concat();
    let mut process = Process::start_several(3, &args);
    let id = StrBytes::from_static_str("orders");
    let find = FindCoordinatorRequest::default().with_key(id.clone()).with_key_type(TRANSACTION);
    let begin = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(id)))
        .with_transaction_timeout_ms(60_000);
    let producer = |process: &Process| {
        wait_for("a producer is initialized", || {
            let found = process.connect().ask(3, &find);
            if found.error_code != 0 {
                return Err((found.error_code, found.error_message));
            }
            let begun = connect(process, found.node_id.0).ask(3, &begin);
            let producer = (found.node_id.0, begun.producer_id, begun.producer_epoch);
            if begun.error_code == 0 { Ok(producer) } else { Err((begun.error_code, None)) }
        })
    };
    let (_, id, epoch) = producer(&process);
    let leader = damage_leaders_copy(&mut process, TRANSACTIONS);
    let (found, same, next) = producer(&process);
    assert_ne!(found, leader, "another replica must take over");
    assert_eq!((same, next > epoch), (id, true), "the new coordinator knows the producer");
}
